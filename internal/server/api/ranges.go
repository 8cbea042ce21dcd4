package api

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// span is a range of bytes inside a blob.
type span struct{ start, length int64 }

func (s span) contentRange(size int64) string {
	return fmt.Sprintf("bytes %d-%d/%d", s.start, s.start+s.length-1, size)
}

// maxSpans limits the number of ranges in one response. A client that requests more ranges gets the
// whole blob.
const maxSpans = 2048

var errRange = errors.New("range is not satisfiable")

// parseRange parses a Range header (RFC 9110, 14.2) for content of the given size in bytes. If it
// returns neither spans nor an error, the header must be ignored. The result openEnded is true only
// if the header has a single range, and that range has the form "N-".
func parseRange(header string, size int64) (spans []span, openEnded bool, err error) {
	unit, set, ok := strings.Cut(header, "=")
	if !ok || !strings.EqualFold(strings.TrimSpace(unit), "bytes") || size == 0 {
		return nil, false, nil // unknown unit, or empty content
	}
	sum, fits := int64(0), true
	for part := range strings.SplitSeq(set, ",") {
		part = strings.Trim(part, " \t")
		if part == "" {
			continue // RFC 9110, 5.6.1: empty elements are ignored
		}
		from, to, ok := strings.Cut(part, "-")
		if !ok {
			return nil, false, errRange
		}
		var s span
		if from == "" {
			n, valid := parsePosition(to)
			if !valid {
				return nil, false, errRange
			}
			s.length = min(n, size)
			s.start = size - s.length
			if n == 0 {
				continue
			}
		} else {
			first, valid := parsePosition(from)
			last, valid2 := size-1, true
			if to != "" {
				last, valid2 = parsePosition(to)
			}
			if !valid || !valid2 || to != "" && last < first {
				return nil, false, errRange
			}
			if first >= size {
				continue
			}
			s = span{first, min(last, size-1) - first + 1}
			openEnded = openEnded || to == ""
		}
		// Ignore the header if it has too many ranges, or if they add up to more than the content
		// (RFC 9110, 14.2).
		fits = fits && len(spans) < maxSpans && s.length <= size-sum
		if fits {
			spans = append(spans, s)
			sum += s.length
		}
	}
	switch {
	case !fits:
		return nil, false, nil
	case len(spans) == 0:
		return nil, false, errRange
	}
	return spans, openEnded && len(spans) == 1, nil
}

// parsePosition parses a byte position. On overflow, it returns the largest int64.
func parsePosition(s string) (int64, bool) {
	if s == "" || strings.Trim(s, "0123456789") != "" {
		return 0, false
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 1<<63 - 1, true
	}
	return n, true
}

// parseContentRange parses the Content-Range of an upload chunk, such as "0-99" ("Pushing a blob in
// chunks"). It also accepts "bytes 0-99/*" (RFC 9110, 14.4).
func parseContentRange(header string) (s span, ok bool) {
	header = strings.TrimSpace(header)
	if len(header) > 6 && strings.EqualFold(header[:6], "bytes ") {
		header = strings.TrimLeft(header[6:], " ")
	}
	header, total, hasTotal := strings.Cut(header, "/")
	from, to, ok := strings.Cut(header, "-")
	if !ok {
		return span{}, false
	}
	first, valid := parsePosition(from)
	last, valid2 := parsePosition(to)
	if !valid || !valid2 || last < first || last == 1<<63-1 {
		return span{}, false
	}
	if n, valid := parsePosition(total); hasTotal && total != "*" && (!valid || n <= last) {
		return span{}, false
	}
	return span{first, last - first + 1}, true
}
