package observe

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// TrustedProxies is the parsed value of http.trustedproxies.
type TrustedProxies struct {
	networks []netip.Prefix
	unix     bool // trust all connections to a Unix socket
}

// NewTrustedProxies parses http.trustedproxies.
func NewTrustedProxies(h *config.HTTP) (TrustedProxies, error) {
	networks, err := h.Trusted()
	return TrustedProxies{networks, slices.Contains(h.TrustedProxies, config.TrustUnix)}, err
}

// includes reports whether an address belongs to a trusted proxy.
func (t TrustedProxies) includes(address string) bool {
	if len(t.networks) == 0 {
		return false
	}
	a, err := netip.ParseAddr(address)
	if err != nil {
		return false
	}
	a = a.Unmap()
	return slices.ContainsFunc(t.networks, func(n netip.Prefix) bool { return n.Contains(a) })
}

// peer returns the remote address of the connection, and reports whether that address is a trusted
// proxy.
func (t TrustedProxies) peer(r *http.Request) (address string, proxy bool) {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil { // a Unix socket has no address
		return "unix", t.unix
	}
	address, _, _ = strings.Cut(host, "%") // An IPv6 address can end in a zone.
	return address, t.includes(host)
}

// client returns the address of the client without a port. If the request comes from a trusted
// proxy, the address is taken from X-Forwarded-For, to which each proxy appends the address of its
// own sender. That header is read from right to left, and the first address that is not a trusted
// proxy is the client. The entries further left may be forged.
func (t TrustedProxies) client(r *http.Request) string {
	address, proxy := t.peer(r)
	if !proxy {
		return address
	}
	for _, hop := range slices.Backward(hops(r)) {
		a, ok := parseHop(hop)
		if !ok {
			return address
		}
		address = a.String()
		if !t.includes(address) {
			return address
		}
	}
	return address
}

// Unconfirmed returns the last address in the X-Forwarded-For header, or "" if there is none. A
// client can forge this address, but it is a useful hint if the operator runs a proxy and has not
// set http.trustedproxies. If http.trustedproxies is set, it is assumed to list all proxies, and
// unconfirmed always returns "".
func (t TrustedProxies) Unconfirmed(r *http.Request) string {
	if len(t.networks) > 0 || t.unix || r.Header["X-Forwarded-For"] == nil {
		return ""
	}
	list := hops(r)
	if a, ok := parseHop(list[len(list)-1]); ok {
		return a.String()
	}
	return ""
}

// hops returns the entries of X-Forwarded-For. The result has at least one element, which may be
// empty.
func hops(r *http.Request) []string {
	return strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
}

func parseHop(hop string) (address netip.Addr, ok bool) {
	hop = strings.TrimSpace(hop)
	if host, _, err := net.SplitHostPort(hop); err == nil {
		hop = host
	}
	a, err := netip.ParseAddr(strings.Trim(hop, "[]"))
	return a.Unmap().WithZone(""), err == nil // A zone can hold any text.
}

// requestID returns the ID that a trusted proxy has given to a request, or "".
func (t TrustedProxies) requestID(r *http.Request) string {
	id := r.Header.Get(requestIDHeader)
	if id == "" {
		return ""
	}
	if _, proxy := t.peer(r); !proxy || len(id) > 128 {
		return ""
	}
	for _, c := range []byte(id) {
		if c <= ' ' || c > '~' || c == '"' {
			return ""
		}
	}
	return id
}
