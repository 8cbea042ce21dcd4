package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
)

// dialGuard prevents server-side request forgery. Upstream directs the mirror to other hosts, such
// as its token server and its object store. A public upstream must not be able to direct the mirror
// into the private network.
type dialGuard struct {
	up   *Endpoint
	dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// errPrivate is returned if a public registry refers to a private address.
var errPrivate = errors.New("a public registry refers to a private address")

func (g *dialGuard) connect(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if host == g.up.URL.Hostname() {
		return g.dial(ctx, network, address)
	}
	if proxy, err := http.ProxyFromEnvironment(&http.Request{URL: g.up.URL}); err != nil || proxy != nil {
		// An HTTP proxy is configured, so address is the proxy's address. It needs no check,
		// because upstream did not choose it.
		return g.dial(ctx, network, address)
	}
	addresses, err := g.addresses(ctx, host)
	if err != nil {
		return nil, err
	}
	if !isPublic(addresses) {
		own, err := g.addresses(ctx, g.up.URL.Hostname())
		if err != nil {
			return nil, err
		}
		if isPublic(own) {
			return nil, fmt.Errorf("%w: %s", errPrivate, host)
		}
	}
	// Connect to the IP addresses that were just checked, so that a second DNS lookup cannot
	// replace them with private addresses.
	var errs []error
	for _, a := range addresses {
		conn, err := g.dial(ctx, network, net.JoinHostPort(a.String(), port))
		if err == nil {
			return conn, nil
		}
		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}
	return nil, errors.Join(errs...)
}

func (g *dialGuard) addresses(ctx context.Context, host string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a.Unmap()}, nil
	}
	list, err := g.up.Lookup(ctx, "ip", host)
	if err == nil && len(list) == 0 {
		err = &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	for i := range list {
		list[i] = list[i].Unmap()
	}
	return list, err
}

// sharedAddressSpace is used for carrier-grade NAT (RFC 6598).
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// nat64 is the prefix through which an IPv6-only network reaches IPv4 hosts (RFC 6052). The last
// four bytes of an address with this prefix are the IPv4 address.
var nat64 = netip.MustParsePrefix("64:ff9b::/96")

// isPublic reports whether all addresses are public.
func isPublic(list []netip.Addr) bool {
	for _, a := range list {
		if nat64.Contains(a) {
			b := a.As16()
			a = netip.AddrFrom4([4]byte(b[12:]))
		}
		if a.IsLoopback() || a.IsPrivate() || a.IsLinkLocalUnicast() || a.IsUnspecified() || a.IsMulticast() || sharedAddressSpace.Contains(a) {
			return false
		}
	}
	return true
}
