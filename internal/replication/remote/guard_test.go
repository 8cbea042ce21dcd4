package remote

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// route describes how the simulated dials of one address family end.
type route struct {
	delay time.Duration
	works bool
}

// countedConn is a simulated connection that can only be closed.
type countedConn struct {
	net.Conn
	open *atomic.Int32
}

func (c countedConn) Close() error {
	c.open.Add(-1)
	return nil
}

// simulatedGuard returns the guard of a public registry, for which every other host has the given
// addresses. It opens no sockets, but counts its simulated connections.
func simulatedGuard(t *testing.T, ipv6, ipv4 route, addresses ...string) (*dialGuard, *atomic.Int32) {
	up, err := NewEndpoint(EndpointOptions{URL: "https://192.0.2.1"})
	require.NoError(t, err)
	up.Lookup = func(context.Context, string, string) (list []netip.Addr, _ error) {
		for _, a := range addresses {
			list = append(list, netip.MustParseAddr(a))
		}
		return list, nil
	}
	open := new(atomic.Int32)
	dial := func(_ context.Context, _, address string) (net.Conn, error) {
		r := ipv4
		if strings.HasPrefix(address, "[") {
			r = ipv6
		}
		time.Sleep(r.delay)
		if !r.works {
			return nil, errors.New("no route")
		}
		open.Add(1)
		return countedConn{open: open}, nil
	}
	return &dialGuard{up: up, dial: dial}, open
}

func TestDeadAddressFamilyCostsOnlyItsHeadStart(t *testing.T) {
	routes := []route{{0, true}, {fallbackDelay, true}, {time.Second, true}, {0, false}, {dialTimeout, false}}
	for _, ipv6 := range routes {
		for _, ipv4 := range routes {
			synctest.Test(t, func(t *testing.T) {
				guard, open := simulatedGuard(t, ipv6, ipv4, "2001:db8::1", "2001:db8::2", "192.0.2.2", "192.0.2.3")
				began := time.Now()
				conn, err := guard.connect(t.Context(), "tcp", "storage.example:443")
				require.Equal(t, ipv6.works || ipv4.works, err == nil, "%v, %v", ipv6, ipv4)
				if ipv6.works {
					require.LessOrEqual(t, time.Since(began), ipv6.delay)
				}
				if ipv4.works {
					require.LessOrEqual(t, time.Since(began), fallbackDelay+ipv4.delay)
				}
				if err == nil {
					require.NoError(t, conn.Close())
				}
				time.Sleep(time.Minute)
				require.Zero(t, open.Load(), "the slower connection is closed")
			})
		}
	}
}

func TestPrivateAddressInEitherFamilyIsRefused(t *testing.T) {
	for _, addresses := range [][]string{{"2001:db8::1", "127.0.0.1"}, {"192.0.2.2", "::1"}} {
		guard, open := simulatedGuard(t, route{works: true}, route{works: true}, addresses...)
		_, err := guard.connect(t.Context(), "tcp", "storage.example:443")
		require.ErrorIs(t, err, errPrivate)
		require.Zero(t, open.Load())
	}
}
