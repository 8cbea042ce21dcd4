package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"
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
	return g.dialFamilies(ctx, network, addresses, port)
}

// fallbackDelay is the head start of the preferred address family, as in net.Dialer.
const fallbackDelay = 300 * time.Millisecond

// dialFamilies races IPv4 against IPv6 (Happy Eyeballs, RFC 6555), and prefers the family of the
// first address. net.Dialer does that only for names that it resolves itself.
func (g *dialGuard) dialFamilies(ctx context.Context, network string, addresses []netip.Addr, port string) (net.Conn, error) {
	var preferred, fallback []netip.Addr
	for _, a := range addresses {
		if a.Is4() == addresses[0].Is4() {
			preferred = append(preferred, a)
		} else {
			fallback = append(fallback, a)
		}
	}
	if len(fallback) == 0 {
		return g.dialSerially(ctx, network, preferred, port)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns := make(chan net.Conn)
	failures := make(chan error, 2)
	race := func(family []netip.Addr) {
		conn, err := g.dialSerially(ctx, network, family, port)
		if err != nil {
			failures <- err
			return
		}
		select {
		case conns <- conn:
		case <-ctx.Done():
			_ = conn.Close()
			failures <- ctx.Err()
		}
	}
	go race(preferred)
	startFallback := sync.OnceFunc(func() { go race(fallback) })
	headStart := time.AfterFunc(fallbackDelay, startFallback)
	defer headStart.Stop()
	var errs []error
	for range cap(failures) {
		select {
		case conn := <-conns:
			return conn, nil
		case err := <-failures:
			errs = append(errs, err)
			startFallback()
		}
	}
	return nil, errors.Join(errs...)
}

func (g *dialGuard) dialSerially(ctx context.Context, network string, addresses []netip.Addr, port string) (net.Conn, error) {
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
