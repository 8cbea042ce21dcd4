package elliptics_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

func longTimeouts(c *elliptics.Config) {
	c.WaitTimeout = time.Minute
	c.CheckTimeout = time.Minute
}

// rebootingHost loses every dial while it is down, and every packet of an earlier boot.
type rebootingHost struct {
	down         atomic.Bool
	boots, dials atomic.Int32
}

type hostConn struct {
	net.Conn
	host *rebootingHost
	boot int32
}

func (c hostConn) Write(b []byte) (int, error) {
	if c.host.boots.Load() != c.boot {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestSilentHostIsUsedSoonAfterItsReturn(t *testing.T) {
	for _, seconds := range []time.Duration{5, 30, 59, 61, 119, 130, 179, 600} {
		t.Run(fmt.Sprint(seconds*time.Second), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var host rebootingHost
				f := pipeFake(t, func(f *fake) { f.handle = who("a") })
				n := connect(t, []string{f.remote()}, oneConnection, f.dialed, longTimeouts, func(c *elliptics.Config) {
					dial := c.Dial
					c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
						assert.LessOrEqual(t, host.dials.Add(1), int32(8), "open dials")
						defer host.dials.Add(-1)
						if host.down.Load() {
							<-ctx.Done()
							return nil, ctx.Err()
						}
						nc, err := dial(ctx, network, address)
						return hostConn{nc, &host, host.boots.Load()}, err
					}
				})
				time.Sleep(2500 * time.Millisecond)
				host.down.Store(true)
				host.boots.Add(1)
				go reads(n, 1, id(1))
				time.Sleep(seconds * time.Second)
				host.down.Store(false)
				time.Sleep(3 * time.Second)
				require.Equal(t, "a", reads(n, 1, id(1)))
			})
		})
	}
}

func TestSlowServerKeepsItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := pipeFake(t, func(f *fake) {
			f.handle = func(c *fakeConn, h wire.Header, payload []byte) {
				time.Sleep(50 * time.Second)
				who("a")(c, h, payload)
			}
		})
		n := connect(t, []string{f.remote()}, oneConnection, f.dialed, longTimeouts)
		require.Equal(t, "a", reads(n, 1, id(1)))
	})
}

func TestSlowDialSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := pipeFake(t, func(f *fake) { f.handle = who("a") })
		n := connect(t, []string{f.remote()}, f.dialed, longTimeouts, func(c *elliptics.Config) {
			dial := c.Dial
			c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				select {
				case <-time.After(10 * time.Second):
					return dial(ctx, network, address)
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}
		})
		require.Equal(t, "a", reads(n, 1, id(1)))
	})
}

func TestForgottenNodeIsDiscoveredSoonAfterItsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := wire.AddrFrom(netip.MustParseAddrPort("127.0.0.2:1025"))
		f := pipeFake(t, func(f *fake) { f.nodes = append(f.nodes, other) })
		n := connect(t, []string{f.remote()}, f.dialed, longTimeouts, func(c *elliptics.Config) {
			dial := c.Dial
			c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if address == "127.0.0.2:1025" {
					return nil, net.ErrClosed
				}
				return dial(ctx, network, address)
			}
		})
		requireKnownAfter := func(d time.Duration, nodes ...wire.Addr) {
			f.mu.Lock()
			f.nodes = nodes
			f.mu.Unlock()
			time.Sleep(d)
			require.Len(t, n.Remotes(), len(nodes))
		}
		for range 3 {
			requireKnownAfter(2*time.Second, f.addr(), other)
			requireKnownAfter(2*time.Minute, f.addr())
		}
	})
}
