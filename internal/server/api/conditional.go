package api

import (
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"
)

// etag returns the entity tag of content (RFC 9110, 8.8.3), which is the content's digest in
// quotes.
func etag(d digest.Digest) string { return `"` + d.String() + `"` }

// entityTag is an entity tag (ETag) from a conditional header such as If-Match.
type entityTag struct {
	value string // without quotes
	weak  bool
}

// parseTags parses If-Match, If-None-Match, and If-Range (RFC 9110, 13.1). The second result is
// true if the header contains "*". Unquoted entity tags are accepted, because old clients send
// them.
func parseTags(values []string) (tags []entityTag, any bool) {
	for _, s := range values {
		for s = strings.TrimLeft(s, " \t,"); s != ""; s = strings.TrimLeft(s, " \t,") {
			var t entityTag
			if rest, ok := strings.CutPrefix(s, "W/"); ok {
				s, t.weak = rest, true
			}
			if quoted, ok := strings.CutPrefix(s, `"`); ok {
				t.value, s, _ = strings.Cut(quoted, `"`)
			} else {
				i := strings.IndexAny(s, " \t,")
				if i < 0 {
					i = len(s)
				}
				t.value, s = s[:i], s[i:]
				if t.value == "*" && !t.weak {
					any = true
					continue
				}
			}
			tags = append(tags, t)
		}
	}
	return tags, any
}

// matches reports whether a conditional header matches a digest. If-None-Match uses weak
// comparison; If-Match and If-Range use strong comparison (RFC 9110, 8.8.3.2).
func matches(values []string, d digest.Digest, weakly bool) bool {
	tags, any := parseTags(values)
	for _, t := range tags {
		if t.value == d.String() && (weakly || !t.weak) {
			return true
		}
	}
	return any
}

// conditional reports whether the request has preconditions.
func (c *call) conditional() bool {
	return len(c.r.Header.Values("If-Match"))+len(c.r.Header.Values("If-None-Match")) > 0
}

// conditions evaluates If-Match and If-None-Match against existing content with the digest d, in
// the order of RFC 9110, 13.2.2. The result done is true if the caller must stop, because a
// precondition has failed or 304 Not Modified has been sent.
func (c *call) conditions(d digest.Digest) (done bool, err error) {
	h := c.r.Header
	if v := h.Values("If-Match"); len(v) > 0 && !matches(v, d, false) {
		return true, newProblem(http.StatusPreconditionFailed, codeDenied, "If-Match does not match "+d.String(), c.detail())
	}
	if v := h.Values("If-None-Match"); len(v) > 0 && matches(v, d, true) {
		if c.r.Method == http.MethodDelete {
			return true, newProblem(http.StatusPreconditionFailed, codeDenied, "If-None-Match matches "+d.String(), c.detail())
		}
		return true, c.empty(http.StatusNotModified)
	}
	return false, nil
}

// ifRange evaluates If-Range, and reports whether the Range header applies (RFC 9110, 13.1.5). A
// date in If-Range never matches, because blobs have no modification time.
func (c *call) ifRange(d digest.Digest) bool {
	v := c.r.Header.Get("If-Range")
	return v == "" || strings.HasPrefix(v, `"`) && matches([]string{v}, d, false)
}
