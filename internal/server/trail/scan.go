package trail

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// search is the state of one call of Search.
type search struct {
	Query
	hints  [][][]byte // Hints, folded
	result Result
	// floor is the time of the last entry within the limit. If isCut, older ones have matched.
	floor     time.Time
	isCut     bool
	trimAbove int             // the number of entries beyond which they are trimmed
	dropped   []Entry         // the gap records of the current day
	silent    map[*Place]bool // the places whose failures are too slow to be repeated

	buffer, folded []byte // reused for each file and each line
}

func newSearch(q Query) *search {
	s := &search{Query: q, trimAbove: q.Limit, silent: make(map[*Place]bool)}
	for _, hint := range q.Hints {
		var texts [][]byte
		for _, text := range hint {
			texts = append(texts, fold(nil, []byte(text)))
		}
		s.hints = append(s.hints, texts)
	}
	return s
}

// fileText is what a search could read of a file.
type fileText struct {
	lines       []byte
	isShortened bool // a longer copy is unreadable
	isDamaged   bool // invalid lines were left out
}

// scan searches the lines of a file from its end, and reports its gaps.
func (s *search) scan(c fileCopy, text fileText) {
	machine := fold(nil, []byte(c.machine))
	hints := slices.DeleteFunc(slices.Clone(s.hints), func(hint [][]byte) bool { return containsAny(machine, hint) })
	isDamaged := text.isDamaged || hasZeros(text.lines)
	isClosed := false
	date := dayOf(c.began)
	times := span{c.began, c.began}
	for line := range linesBackward(text.lines) {
		at, rest, ok := splitLine(line)
		isClosing := hasAction(rest, actionClose) // It can be much later than the other records.
		if ok && !isClosing {
			times.include(at)
		}
		switch {
		case !ok:
		case isClosing:
			isClosed = true
		case !dayOf(at).Equal(date): // As Result.Next, such a time would skip or repeat days.
			ok = false
		case hasAction(rest, ActionGap):
			e := Entry{Machine: c.machine}
			ok = json.Unmarshal(line, &e.Record) == nil
			s.dropped = append(s.dropped, e)
		case s.wantsSome(span{at, at}) && s.hasDigest(rest) && s.hasHints(line, hints):
			ok = s.consider(line, at, c.machine)
		}
		isDamaged = isDamaged || !ok
	}
	if s.Spans != nil {
		s.Spans[c.Name] = times
	}
	if isDamaged {
		s.addGap("Records of %s%s are missing, because the file %s is damaged.", c.began.Format(time.DateOnly), onMachine(c.machine), c.path())
	}
	if isWhole := isClosed || c.IsOpen || c.isCommand; text.isShortened || !isWhole {
		s.addGap("Records after %s UTC%s may be missing, because their process has crashed, or has not uploaded them.", times.newest.Format(time.DateTime), onMachine(c.machine))
	}
}

// linesBackward is like bytes.Lines, but begins with the last line.
func linesBackward(text []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for end := len(text); end > 0; {
			start := bytes.LastIndexByte(text[:end-1], '\n') + 1
			if !yield(text[start:end]) {
				return
			}
			end = start
		}
	}
}

// wantsSome reports whether a record between two times can still be part of the result.
func (s *search) wantsSome(times span) bool {
	isBeyondLimit := s.isCut && times.newest.Before(s.floor)
	return !isBeyondLimit && !times.newest.Before(s.Since) && (s.Before.IsZero() || times.oldest.Before(s.Before))
}

// hasDigest applies Query.Digests without decoding the line. Hints would be too slow for thousands
// of digests.
func (s *search) hasDigest(line []byte) bool {
	if s.Digests == nil {
		return true
	}
	_, rest, _ := bytes.Cut(line, []byte(`"digest":"`))
	value, _, _ := bytes.Cut(rest, []byte(`"`))
	_, isWanted := s.Digests[digest.Digest(value)]
	return isWanted
}

func (s *search) hasHints(line []byte, hints [][][]byte) bool {
	if len(hints) == 0 {
		return true
	}
	s.folded = fold(s.folded, line)
	return !slices.ContainsFunc(hints, func(hint [][]byte) bool { return !containsAny(s.folded, hint) })
}

func containsAny(text []byte, parts [][]byte) bool {
	return slices.ContainsFunc(parts, func(part []byte) bool { return bytes.Contains(text, part) })
}

// fold copies text into buffer, with the bit set that distinguishes the cases of ASCII letters.
// That also merges some other bytes, which is harmless for hints, and much faster than ToLower.
func fold(buffer, text []byte) []byte {
	buffer = append(buffer[:0], text...)
	rest := buffer
	for ; len(rest) >= 8; rest = rest[8:] {
		binary.LittleEndian.PutUint64(rest, binary.LittleEndian.Uint64(rest)|0x2020202020202020)
	}
	for i := range rest {
		rest[i] |= 0x20
	}
	return buffer
}

// consider adds a line to the result if it matches, and reports whether it is valid.
func (s *search) consider(line []byte, at time.Time, machine string) bool {
	e := Entry{Machine: machine}
	if json.Unmarshal(line, &e.Record) != nil {
		return false
	}
	e.Time = at.UTC() // A damaged line can have a second time.
	if !s.Match(e) {
		return true
	}
	if _, err := json.Marshal(e); err != nil { // Go parses times that it cannot encode.
		return false
	}
	s.result.Entries = append(s.result.Entries, e)
	if len(s.result.Entries) > s.trimAbove {
		s.trim()
	}
	return true
}

// trim sorts the entries, and drops those beyond the limit.
func (s *search) trim() {
	entries := s.result.Entries
	slices.SortStableFunc(entries, func(a, b Entry) int { return b.Time.Compare(a.Time) })
	if len(entries) <= s.Limit {
		return
	}
	s.floor = entries[s.Limit-1].Time
	s.result.Entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Time.Before(s.floor) })
	s.trimAbove = 2 * len(s.result.Entries)
	s.isCut = s.isCut || len(s.result.Entries) < len(entries)
}

func (s *search) addGap(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(s.result.Gaps, text) {
		s.result.Gaps = append(s.result.Gaps, text)
	}
}

// describeDropped adds one gap for each machine and reason among the day's gap records, and
// notes the stops.
func (s *search) describeDropped() {
	var sums []Entry
	for _, e := range s.dropped {
		if period, isStop := strings.CutPrefix(e.Reason, stopReason); isStop {
			s.result.Stops = append(s.result.Stops, period)
			continue
		}
		i := slices.IndexFunc(sums, func(sum Entry) bool { return sum.Machine == e.Machine && sum.Reason == e.Reason })
		if i < 0 {
			sums = append(sums, e)
		} else {
			sums[i].Dropped += e.Dropped
		}
	}
	for _, e := range sums {
		s.addGap("%s", describeGap(e.Record, e.Machine))
	}
	s.dropped = nil
}
