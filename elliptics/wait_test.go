package elliptics_test

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// When Wait is given groups, it also waits for nodes that are slow to reply and for nodes
// discovered through a route list.
func TestWaitForGroups(t *testing.T) {
	t.Parallel()
	second := startFake(t, func(f *fake) { f.backends[0].Group = 2 })
	first := startFake(t, func(f *fake) { f.nodes = append(f.nodes, second.addr()) })
	slowly := func(c *elliptics.Config) {
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != first.ln.Addr().String() {
				time.Sleep(50 * time.Millisecond)
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		}
	}
	for name, remotes := range map[string][]string{
		"both configured": {first.remote(), second.remote()},
		"one listed":      {first.remote()},
	} {
		t.Run(name, func(t *testing.T) {
			n := open(t, remotes, slowly)
			require.NoError(t, n.Wait(t.Context(), 1, 2))
			require.NotEmpty(t, n.Backends(2))
		})
	}
}

// A group with two nodes has a backend as soon as one is connected. Settle also waits for the
// second node, because without it keys would be routed to the wrong node.
func TestSettleWaitsForEveryNodeOfAGroup(t *testing.T) {
	t.Parallel()
	second := startFake(t, nil)
	first := startFake(t, func(f *fake) { f.nodes = append(f.nodes, second.addr()) })
	release := make(chan struct{})
	client := open(t, []string{first.remote()}, func(c *elliptics.Config) {
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != first.ln.Addr().String() {
				select {
				case <-release:
				case <-ctx.Done():
				}
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		}
	})
	require.NoError(t, client.Wait(t.Context(), 1))
	require.Len(t, client.Backends(1), 1)
	close(release)
	require.NoError(t, client.Settle(t.Context()))
	require.Len(t, client.Backends(1), 2)
}

// Waiting ends even if the node of a group is unreachable or no node has the group.
func TestWaitForUnreachableGroups(t *testing.T) {
	f := startFake(t, nil)
	n := open(t, []string{f.remote(), porttest.Address(t) + ":2"})
	require.NoError(t, n.Wait(t.Context(), 1, 2, 7))
	require.NotEmpty(t, n.Backends(1))
}

// A node that never replies blocks Wait only until the caller's context ends.
func TestWaitForGroupsThatHang(t *testing.T) {
	f := startFake(t, nil)
	hung := startFake(t, func(f *fake) { f.shake = func(*fakeConn, wire.Header) {} })
	n := open(t, []string{f.remote(), hung.remote()})
	require.NoError(t, n.Wait(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	require.NoError(t, n.Wait(ctx, 1, 2), "one node is enough to begin with")
}
