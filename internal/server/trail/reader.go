package trail

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

const (
	// searchTime is how long a search continues to earlier days.
	searchTime = 5 * time.Second
	// sourceTimeout limits each request to a Source.
	sourceTimeout = 4 * time.Second
)

// Place is a Source with its name.
type Place struct {
	Source
	Title   string // as in "the bucket"
	Machine string // "" for a bucket, and outside a cluster
}

// Query selects records.
type Query struct {
	Since  time.Time // inclusive; zero means no limit
	Before time.Time // exclusive; zero means no limit
	Kinds  []Kind
	// Hints save the decoding of lines that cannot match. The line or the machine's name must have
	// a text of each hint, in any case. The texts must be ASCII that JSON does not escape.
	Hints [][]string
	// Digests, unless it is nil, limits the search to the records whose digest is one of its keys.
	Digests map[digest.Digest]bool
	// Match reports whether a record belongs in the result. Once Limit records have matched, it no
	// longer gets the older ones.
	Match func(Entry) bool
	// Limit is the maximum number of entries, except that entries of the same time stay together.
	Limit int
	// Spans may be nil. Searches that continue each other can share it, and then skip the files
	// that have no records of their period. Only the first search that reads a file reports its
	// gaps.
	Spans Spans
}

// Spans holds the times of the oldest and the newest record of each file that was read, by name.
type Spans map[string]span

type span struct{ oldest, newest time.Time }

func (s *span) include(at time.Time) {
	if at.Before(s.oldest) {
		s.oldest = at
	}
	if at.After(s.newest) {
		s.newest = at
	}
}

// Entry is a record with the name of the machine that has written it, which may be "".
type Entry struct {
	access.Record
	Machine string `json:"machine,omitempty"`
}

// Result is the outcome of a search.
type Result struct {
	Entries []Entry // newest first
	// Begins is the time of the oldest file, or zero if there is none.
	Begins time.Time
	// LastJoined is the latest time at which the files of one of the machines begin, or zero.
	LastJoined time.Time
	// Next is zero if the search has covered the whole period. Otherwise, it has covered the period
	// from Next on, and continues with Next as Query.Before.
	Next time.Time
	// Gaps has a sentence for each gap in the covered period.
	Gaps []string
	// Stops has each period of the covered days in which a single server was stopped, newest first,
	// as in "from 2026-12-01 08:00:00 to 2026-12-01 08:00:05 UTC".
	Stops []string
}

// Search searches the longest copy of each file, day by day, until it has enough entries, or a few
// seconds have passed. Of equal copies, it reads that of the first place. Only ctx can fail it.
func Search(ctx context.Context, places []Place, q Query) (Result, error) {
	deadline := time.Now().Add(searchTime)
	s := newSearch(q)
	days := s.list(ctx, places)
	for i, date := range slices.SortedFunc(maps.Keys(days), func(a, b time.Time) int { return b.Compare(a) }) {
		if s.isCut {
			break
		}
		if i > 0 && time.Now().After(deadline) {
			s.result.Next = date.Add(day)
			break
		}
		for _, name := range slices.Backward(slices.Sorted(maps.Keys(days[date].files))) {
			s.read(ctx, days[date].files[name])
		}
		s.dropped = append(s.dropped, days[date].gaps...)
		s.describeDropped()
		s.trim()
	}
	if s.isCut {
		s.result.Next = s.floor
	}
	slices.Sort(s.result.Stops)
	slices.Reverse(s.result.Stops)
	s.result.Stops = slices.Compact(s.result.Stops)
	return s.result, context.Cause(ctx)
}

// dayContent holds the copies of a day's files by name, and the day's unwritten gap records.
type dayContent struct {
	files map[string][]fileCopy
	gaps  []Entry
}

type fileCopy struct {
	File
	origin
	place *Place
}

// list lists all places at once, and returns the days that the query covers.
func (s *search) list(ctx context.Context, places []Place) map[time.Time]*dayContent {
	days := make(map[time.Time]*dayContent)
	contentOf := func(t time.Time) *dayContent {
		date := dayOf(t)
		if !s.overlaps(date) {
			return &dayContent{files: make(map[string][]fileCopy)}
		}
		if days[date] == nil {
			days[date] = &dayContent{files: make(map[string][]fileCopy)}
		}
		return days[date]
	}
	begins := make(map[string]time.Time) // by machine
	waits := make([]func() (Listing, error), len(places))
	for i, p := range places {
		waits[i] = start(ctx, p.List)
	}
	for i := range places {
		p := &places[i]
		listing, err := waits[i]()
		if err != nil {
			s.addGap("Records may be missing, because %s could not be searched: %v.", p.Title, err)
		}
		for _, r := range listing.Gaps {
			content := contentOf(r.Time)
			content.gaps = append(content.gaps, Entry{r, p.Machine})
		}
		for _, f := range listing.Files {
			o, ok := parseName(f.Name)
			if !ok {
				continue
			}
			s.result.Begins = earlier(s.result.Begins, o.began)
			begins[o.machine] = earlier(begins[o.machine], o.began)
			if slices.Contains(s.Kinds, o.kind) {
				content := contentOf(o.began)
				content.files[f.Name] = append(content.files[f.Name], fileCopy{f, o, p})
			}
		}
	}
	for _, p := range places {
		if p.Machine != "" && begins[p.Machine].After(s.result.LastJoined) {
			s.result.LastJoined = begins[p.Machine]
		}
	}
	return days
}

// earlier returns the earlier time. known may be zero, which means none.
func earlier(known, other time.Time) time.Time {
	if known.IsZero() || other.Before(known) {
		return other
	}
	return known
}

func (q *Query) overlaps(date time.Time) bool {
	return date.Add(day).After(q.Since) && (q.Before.IsZero() || date.Before(q.Before))
}

var errTimeout = fmt.Errorf("it did not answer within %v", sourceTimeout)

// start calls f in the background, and returns a function that waits for the result until
// sourceTimeout has passed. A hung disk ignores contexts.
func start[T any](ctx context.Context, f func(context.Context) (T, error)) (wait func() (T, error)) {
	ctx, cancel := context.WithTimeoutCause(ctx, sourceTimeout, errTimeout)
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = f(ctx)
		done <- err
	}()
	return func() (none T, _ error) {
		defer cancel()
		select {
		case err := <-done:
			return result, err
		case <-ctx.Done():
		}
		if len(done) > 0 { // Waiting for another place has used up the time.
			return result, <-done
		}
		return none, context.Cause(ctx)
	}
}

// read searches the longest readable copy of a file, and the other copies if that one is damaged.
func (s *search) read(ctx context.Context, copies []fileCopy) {
	if known, ok := s.Spans[copies[0].Name]; ok && !s.wantsSome(known) {
		return
	}
	slices.SortStableFunc(copies, func(a, b fileCopy) int { return cmp.Compare(b.Length, a.Length) })
	var failure error
	for i, c := range copies {
		lines, err := s.load(ctx, c)
		if err != nil {
			failure = cmp.Or(failure, err)
			continue
		}
		// A shorter copy of a command's file has no other sign of its incompleteness.
		text := fileText{lines: lines, isShortened: int64(len(lines)) < copies[0].Length}
		if c.IsOpen && !hasZeros(lines) {
			text.lines = wholeLines(lines)
		}
		if others := copies[i+1:]; mayDiffer(c, others) {
			text.lines, text.isDamaged = s.mend(ctx, text.lines, others)
		}
		s.scan(c, text)
		return
	}
	c := copies[0]
	s.addGap("Records of %s%s are missing, because a file in %s could not be read: %v.", c.began.Format(time.DateOnly), onMachine(c.machine), c.place.Title, failure)
}

func (s *search) load(ctx context.Context, c fileCopy) ([]byte, error) {
	if s.silent[c.place] {
		return nil, errTimeout
	}
	began := time.Now()
	var current File
	stored, err := start(ctx, func(ctx context.Context) (stored []byte, err error) {
		current, stored, err = readListed(ctx, c.place, c.File)
		return stored, err
	})()
	if err != nil {
		s.silent[c.place] = time.Since(began) > sourceTimeout/4
		return nil, err
	}
	lines, err := current.decode(stored, s.buffer)
	if current.Compressed && err == nil {
		s.buffer = lines
	}
	return lines, err
}
