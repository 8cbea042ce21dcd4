package api

import (
	"strconv"
	"strings"
)

// mediaRange is one entry of Accept.
type mediaRange struct {
	typ, sub string // in lower case; either may be "*"
	q        float64
}

// parseAccept parses Accept (RFC 9110, 12.5.1). It skips malformed entries.
func parseAccept(values []string) (ranges []mediaRange) {
	for _, s := range values {
		for s != "" && len(ranges) < 256 {
			var name string
			i := strings.IndexAny(s, ",;")
			if i < 0 {
				i = len(s)
			}
			name, s = strings.ToLower(strings.TrimSpace(s[:i])), s[i:]
			r := mediaRange{q: 1}
			for strings.HasPrefix(s, ";") {
				var key, value string
				s = s[1:]
				i = strings.IndexAny(s, "=;,")
				if i < 0 {
					i = len(s)
				}
				key, s = strings.ToLower(strings.TrimSpace(s[:i])), s[i:]
				if strings.HasPrefix(s, "=") {
					value, s = cutValue(strings.TrimLeft(s[1:], " \t"), ";,")
					s = strings.TrimLeft(s, " \t")
				}
				if key == "q" {
					if q, err := strconv.ParseFloat(value, 64); err == nil && q >= 0 && q <= 1 {
						r.q = q
					}
				}
			}
			i = strings.IndexByte(s, ',')
			if i >= 0 {
				s = s[i+1:]
			} else {
				s = ""
			}
			var ok bool
			r.typ, r.sub, ok = strings.Cut(name, "/")
			if ok && r.typ != "" && r.sub != "" && !strings.Contains(r.sub, "/") {
				ranges = append(ranges, r)
			}
		}
	}
	return ranges
}

// accepts reports whether a client accepts a media type. The most specific matching entry of the
// Accept header decides. If there are no entries, every media type is accepted.
func accepts(ranges []mediaRange, mediaType string) bool {
	typ, sub, _ := strings.Cut(strings.ToLower(mediaType), "/")
	best, q := -1, 0.0
	for _, r := range ranges {
		fit := -1
		switch {
		case r.typ == typ && r.sub == sub:
			fit = 2
		case r.typ == typ && r.sub == "*":
			fit = 1
		case r.typ == "*" && r.sub == "*":
			fit = 0
		}
		if fit > best || fit == best && r.q > q {
			best, q = fit, r.q
		}
	}
	return len(ranges) == 0 || best >= 0 && q > 0
}
