package api

import (
	"net/http"
	"strings"
)

// origin is the registry's address as the client sees it, according to proxy headers. Each field
// may be empty.
type origin struct {
	scheme string // "http" or "https"
	host   string // may include a port
	port   string // from X-Forwarded-Port, which may come from a different proxy than host does
}

// forwarded parses Forwarded (RFC 7239) and the X-Forwarded headers. It uses the first value of a
// list, which comes from the proxy nearest to the client, and ignores malformed values.
func forwarded(h http.Header) origin {
	var o origin
	for key, value := range parseForwarded(h.Get("Forwarded")) {
		switch {
		case key == "proto" && o.scheme == "":
			o.scheme = scheme(value)
		case key == "host" && o.host == "" && isHost(value):
			o.host = value
		}
	}
	switch other := scheme(first(h.Get("X-Forwarded-Proto"))); {
	case o.scheme == "":
		o.scheme = other
	case o.scheme == "http" && other == "https":
		// Forwarded and X-Forwarded-Proto disagree, so the scheme is unknown.
		o.scheme = ""
	}
	if port := first(h.Get("X-Forwarded-Port")); isPort(port) && port != defaultPort(o.scheme) {
		o.port = port
	}
	if host := first(h.Get("X-Forwarded-Host")); o.host == "" && isHost(host) {
		o.host = host
		if o.port != "" && !hasPort(host) {
			o.host += ":" + o.port
		}
	}
	// A scheme of https with port 80 suggests two proxies: the first terminates TLS, and the second
	// has reported its own port. The headers then do not reliably describe the client's URL, so
	// treat the scheme as unknown.
	if o.scheme == "https" && o.port == "80" {
		o.scheme = ""
	}
	return o
}

// parseForwarded returns the parameters of the first element of a Forwarded header, with lowercase
// keys (RFC 7239, 4).
func parseForwarded(s string) map[string]string {
	pairs := map[string]string{}
	for s != "" && len(pairs) < 16 {
		var key, value string
		i := strings.IndexAny(s, "=;,")
		if i < 0 || s[i] == ',' {
			break
		}
		if s[i] == ';' {
			s = s[i+1:]
			continue
		}
		key, s = strings.ToLower(strings.TrimSpace(s[:i])), strings.TrimLeft(s[i+1:], " \t")
		value, s = cutValue(s, ";,")
		if key != "" {
			pairs[key] = value
		}
		s = strings.TrimLeft(s, " \t")
		if s == "" || s[0] != ';' {
			break
		}
		s = s[1:]
	}
	return pairs
}

// cutValue cuts a header parameter's value from the start of s, and returns the value and the rest
// of s. The value is either a quoted string (RFC 9110, 5.6.4), or the text up to the first of the
// delimiters.
func cutValue(s, delimiters string) (value, rest string) {
	if !strings.HasPrefix(s, `"`) {
		i := strings.IndexAny(s, delimiters)
		if i < 0 {
			i = len(s)
		}
		return strings.TrimSpace(s[:i]), s[i:]
	}
	var b strings.Builder
	for i := 1; i < len(s); i++ {
		switch c := s[i]; {
		case c == '"':
			return b.String(), s[i+1:]
		case c == '\\' && i+1 < len(s):
			i++
			b.WriteByte(s[i])
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), "" // no closing quote
}

func first(list string) string {
	s, _, _ := strings.Cut(list, ",")
	return strings.TrimSpace(s)
}

func scheme(s string) string {
	s = strings.ToLower(s)
	switch s {
	case "http", "https":
		return s
	}
	return ""
}

// isHost reports whether s looks like a host with an optional port. It checks only the length and
// the characters.
func isHost(s string) bool {
	if s == "" || len(s) > 255 {
		return false
	}
	for _, c := range []byte(s) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case strings.IndexByte("-._:[]", c) >= 0:
		default:
			return false
		}
	}
	return true
}

func isPort(s string) bool {
	if s == "" || len(s) > 5 {
		return false
	}
	for _, c := range []byte(s) {
		if c < '0' || '9' < c {
			return false
		}
	}
	return true
}

func hasPort(host string) bool {
	_, port, ok := strings.CutLast(host, ":")
	return ok && isPort(port) && !strings.HasSuffix(host, "]")
}

func defaultPort(scheme string) string {
	switch scheme {
	case "http":
		return "80"
	case "https":
		return "443"
	}
	return ""
}

// cleanPrefix returns a path prefix without its trailing slashes. It returns "" if the prefix is
// malformed, or if a URL with this prefix could lead to another host.
func cleanPrefix(s string) string {
	s = strings.TrimRight(s, "/")
	if !strings.HasPrefix(s, "/") || strings.Contains(s, "//") || strings.Contains(s, "..") || len(s) > 255 {
		return ""
	}
	for _, c := range []byte(s) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case strings.IndexByte("/-._~", c) >= 0:
		default:
			return ""
		}
	}
	return s
}
