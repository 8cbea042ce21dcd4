package api

import (
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
)

// location returns a URL for a Location header. The URL is absolute if the scheme and host are
// known for certain, because simple scripts cannot resolve a relative URL. Otherwise the URL is
// relative, because a wrong scheme would break uploads behind a proxy. Clients must support
// relative URLs (RFC 9110, 10.2.2).
func (c *call) location(path string, query url.Values) string {
	o := forwarded(c.r.Header)
	u := url.URL{Path: c.base() + path, RawQuery: query.Encode()}
	switch configured := c.h.opt.Host; {
	case c.h.opt.RelativeLocations:
	case configured != nil:
		u.Scheme, u.Host = configured.Scheme, configured.Host
		if imagehost.AreSame(u.Scheme, u.Host, c.r.Host) {
			u.Host = c.r.Host // A client may have its login only for its own spelling.
		}
	case o.scheme != "":
		if o.host == "" && hostPreserved(c.r, o) {
			o.host = c.r.Host
		}
		if o.host != "" {
			u.Scheme, u.Host = o.scheme, o.host
		}
	case isHost(c.r.Host):
		u.Scheme = Direct(c.r)
		if u.Scheme != "" {
			u.Host = c.r.Host
		}
	}
	return u.String()
}

func (c *call) base() string { return PublicPath(c.r, c.h.opt.Host, c.h.opt.Prefix) }

// PublicPath returns the path before "/v2/" in the client's URL, without a trailing slash. httpHost
// and httpPrefix are the settings http.host and http.prefix. If httpHost is not nil and has a path,
// that path overrides httpPrefix, as in CNCF Distribution.
func PublicPath(r *http.Request, httpHost *url.URL, httpPrefix string) string {
	if httpHost != nil && strings.Trim(httpHost.Path, "/") != "" {
		return strings.TrimRight(httpHost.Path, "/")
	}
	return cleanPrefix(first(r.Header.Get("X-Forwarded-Prefix"))) + strings.TrimRight(httpPrefix, "/")
}

// PublicOrigin returns the scheme and the host of the client's URL. It takes them from httpHost,
// the setting http.host. If httpHost is nil, it guesses them from the request.
func PublicOrigin(r *http.Request, httpHost *url.URL) url.URL {
	o := forwarded(r.Header)
	switch {
	case httpHost != nil:
		o.scheme, o.host = httpHost.Scheme, httpHost.Host
	case o.scheme == "" && r.TLS != nil:
		o.scheme = "https"
	case o.scheme == "":
		o.scheme = "http"
	}
	if o.host == "" {
		o.host = r.Host
	}
	return url.URL{Scheme: o.scheme, Host: o.host}
}

// hostPreserved guesses whether a proxy has passed on the client's Host header unchanged. It
// returns false in these cases:
//
//   - Host is malformed.
//   - Host has no port, although X-Forwarded-Port names a non-default port. The proxy may have
//     removed the port.
//   - Host looks like the internal address at which the proxy reaches the registry, such as
//     "registry" or "127.0.0.1:5000".
func hostPreserved(r *http.Request, o origin) bool {
	if !isHost(r.Host) || o.port != "" && !hasPort(r.Host) {
		return false
	}
	host, port, err := net.SplitHostPort(r.Host)
	if err != nil {
		return strings.ContainsAny(r.Host, ".:")
	}
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return !ok || port != strconv.Itoa(local.Port) || strings.Contains(host, ".") && net.ParseIP(host) == nil
}

// Direct returns the scheme of a request that did not pass through a proxy, or "" if the request
// may have passed through a proxy. A direct connection is certain only if the registry terminates
// TLS, or if Host is the connection's local address.
func Direct(r *http.Request) string {
	for key := range r.Header {
		if strings.HasPrefix(key, "X-Forwarded-") || slices.Contains([]string{"Forwarded", "Front-End-Https", "Via", "X-Real-Ip", "X-Scheme"}, key) {
			return ""
		}
	}
	if r.TLS != nil {
		return "https"
	}
	// The code below assumes a direct connection if the Host header equals the connection's local
	// address. However, an nginx proxy with default settings sends such a Host header too. So first
	// exclude requests that may come from nginx, which uses HTTP/1.0 or sends "Connection: close".
	if !r.ProtoAtLeast(1, 1) || r.Close {
		return ""
	}
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if !ok {
		return ""
	}
	host, port, err := net.SplitHostPort(r.Host)
	if err != nil || port != strconv.Itoa(local.Port) {
		return ""
	}
	if host == "localhost" && local.IP.IsLoopback() || local.IP.Equal(net.ParseIP(host)) {
		return "http"
	}
	return ""
}

func (c *call) blobLocation(d digest.Digest) string {
	return c.location("/v2/"+c.route.name+"/blobs/"+d.String(), nil)
}

func (c *call) manifestLocation(d digest.Digest) string {
	return c.location("/v2/"+c.route.name+"/manifests/"+d.String(), nil)
}

// link adds a link to the next page of a list (RFC 8288).
func (c *call) link(path, last string, n int) {
	q := url.Values{"last": {last}, "n": {strconv.Itoa(n)}}
	for _, key := range []string{"ns", "artifactType"} {
		if c.query.Has(key) {
			q.Set(key, c.query.Get(key))
		}
	}
	u := url.URL{Path: c.base() + path, RawQuery: q.Encode()}
	c.w.Header().Set("Link", "<"+u.String()+`>; rel="next"`)
}
