package node

import (
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// announce sends only the beginning of a WRITE. The request declares size bytes of data, but has
// only sentBytes.
func (c *client) announce(name string, size, sentBytes int) {
	c.t.Helper()
	io := wire.IOAttr{ID: key(name), Size: uint64(size)}
	h := wire.Header{ID: io.ID, Group: 1, Command: wire.CmdWrite, Flags: wire.FlagNeedAck, Size: wire.IOAttrSize + io.Size}
	_, err := c.nc.Write(append(io.Append(h.Append(nil)), strings.Repeat("x", sentBytes)...))
	require.NoError(c.t, err)
}

// If a client stalls in the middle of a payload while other clients need memory, the node reclaims
// its buffer and fails its request. The connection stays open.
func TestSlowSenderYields(t *testing.T) {
	t.Parallel()
	n := startNode(t, listening, func(cfg *Config) { cfg.MaxPeerMemory = minPeerMemory })
	const size = 300 << 10 // more than the budget for new clients
	slow, other := dial(t, n), dial(t, n)
	slow.announce("slow", size, 100<<10)
	require.Eventually(t, func() bool {
		n.external.newRequests.mu.Lock()
		defer n.external.newRequests.mu.Unlock()
		return len(n.external.newRequests.holders) == 1
	}, 10*time.Second, time.Millisecond)
	require.Equal(t, wire.OK, other.write("other", wire.IOAttr{}, strings.Repeat("y", size)).Status)

	_, err := slow.nc.Write([]byte(strings.Repeat("x", size-100<<10)))
	require.NoError(t, err)
	require.Equal(t, wire.ErrAgain, slow.receive().Status)
	status, _ := slow.lookup("slow", 0)
	require.Equal(t, wire.ErrNotFound, status, "nothing of it was executed")
	require.Equal(t, wire.OK, slow.write("slow", wire.IOAttr{}, strings.Repeat("x", size)).Status)
	requireBuffersReleased(t, n)
}

// An announced payload uses no memory until its bytes arrive.
func TestAnnouncementsCostNothing(t *testing.T) {
	t.Parallel()
	n := startNode(t, listening)
	for range 8 {
		dial(t, n).announce("k", 32<<20, 0)
	}
	other := dial(t, n)
	require.Equal(t, wire.OK, other.write("other", wire.IOAttr{}, "x").Status)
	requireBuffersReleased(t, n)
}

// The receive timeout applies to each part of a payload.
func TestReceiveTimeout(t *testing.T) {
	t.Parallel()
	const parts = 16
	var nodes []*Node
	var steady, cutOff []*client
	for _, transport := range []func(*Config){func(*Config) {}, listening, func(cfg *Config) { cfg.Socket = filepath.Join(t.TempDir(), "s") }} {
		n := startNode(t, transport, func(cfg *Config) { cfg.receiveTimeout = 4 * time.Second })
		stuck, header, c := dial(t, n), dial(t, n), dial(t, n)
		stuck.announce("stuck", 200<<10, 100<<10)
		header.announce("header", 200<<10, 0)
		c.announce("steady", parts*receiveStep, 0)
		nodes, steady, cutOff = append(nodes, n), append(steady, c), append(cutOff, stuck, header)
	}
	for range parts {
		time.Sleep(300 * time.Millisecond)
		for _, c := range steady {
			_, err := c.nc.Write(make([]byte, receiveStep))
			require.NoError(t, err)
		}
	}
	for _, c := range steady {
		require.Equal(t, wire.OK, c.receive().Status, "it took longer as a whole")
	}
	for _, c := range cutOff {
		c.requireClosed()
	}
	for _, n := range nodes {
		requireBuffersReleased(t, n)
	}
}

func TestLongestRecord(t *testing.T) {
	const most = 100 << 20
	c := dial(t, startNode(t, func(cfg *Config) { cfg.MaxRecord = most }))
	require.Equal(t, wire.ErrInvalid, c.write("k", wire.IOAttr{Offset: 1 << 62}, "x").Status)
	require.Equal(t, wire.ErrInvalid, c.write("k", wire.IOAttr{Offset: most}, "x").Status)
	require.Equal(t, wire.ErrInvalid, c.write("k", wire.IOAttr{Flags: wire.IOPrepare, Num: most + 1}, "x").Status)
	status, _ := c.lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)
	require.Equal(t, wire.OK, c.write("k", wire.IOAttr{Offset: most - 1}, "x").Status)
	require.Equal(t, wire.ErrInvalid, c.write("k", wire.IOAttr{Flags: wire.IOAppend}, "x").Status)
	_, info := c.lookup("k", 0)
	require.EqualValues(t, most, info.Size)
	require.Equal(t, wire.OK, c.write("k", wire.IOAttr{}, "short").Status)
}

// A very long read is canceled when its connection or the node closes.
func TestEndlessRecord(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport)
		c := dial(t, n)
		require.Equal(t, wire.OK, c.write("k", wire.IOAttr{Offset: 1<<40 - 1}, "x").Status)
		r := c.write("k", wire.IOAttr{Flags: wire.IOCompareAndSwap}, "y")
		require.Equal(t, wire.ErrInvalid, r.Status, "no request could replace it")
		ask := func() {
			c := dial(t, n)
			io := wire.IOAttr{ID: key("k"), Flags: wire.IOChecksum}
			c.send(wire.Header{ID: io.ID, Group: 1, Command: wire.CmdRead}, io.Append(nil))
			c.send(wire.Header{ID: io.ID, Group: 1, Command: wire.CmdLookup, Flags: wire.FlagChecksum})
			require.Equal(t, wire.OK, c.write("small", wire.IOAttr{}, "x").Status, "the connection stays usable")
			status, _ := c.lookup("small", wire.FlagChecksum)
			require.Equal(t, wire.OK, status)
			if c.nc != nil {
				t.Cleanup(func() { c.nc.Close() })
			}
		}
		for range 8 {
			ask()
		}
		n.mu.Lock()
		for c := range n.conns {
			c.out.abort(io.EOF)
		}
		n.mu.Unlock()
		require.Eventually(t, func() bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return len(n.conns) == 0
		}, 10*time.Second, time.Millisecond)
		requireBuffersReleased(t, n)
		ask()
		requireShutdownTimesOut(t, n)
	})
}

// Exactly one of several concurrent compare-and-swap writes succeeds. This is true for records of
// all sizes, and also for requests that skip the key's lock.
func TestCompareAndSwapRaces(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	for _, size := range []int{100, maxCompared + 1, 300 << 10} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			n := startNode(t, listening, func(cfg *Config) { cfg.Sync = SyncNone })
			content := func(i int) string { return fmt.Sprintf("%0*d", size, i) }
			require.Equal(t, wire.OK, dial(t, n).write("k", wire.IOAttr{}, content(0)).Status)
			var mu sync.Mutex
			won := 0
			var wg sync.WaitGroup
			for range 4 {
				c := dial(t, n)
				wg.Go(func() {
					for range 10 {
						_, _, old := c.read("k", 0, 0, 0)
						i, err := strconv.Atoi(old[max(0, len(old)-9):]) // the rest is zeros
						if err != nil {
							t.Error(err)
							return
						}
						io := wire.IOAttr{Flags: wire.IOCompareAndSwap, Parent: sum512([]byte(old))}
						h, payload := c.writeRequest("k", &io, content(i+1))
						h.Flags |= wire.FlagNoLock
						switch s := c.call(h, payload).Status; s {
						case wire.OK:
							mu.Lock()
							won++
							mu.Unlock()
						case wire.ErrConflict:
						default:
							t.Error(s)
							return
						}
					}
				})
			}
			wg.Wait()
			_, _, last := dial(t, n).read("k", 0, 0, 0)
			require.Equal(t, content(won), last)
			require.Positive(t, won)
		})
	}
}

// At the connection limit, silent connections are closed to make room, and active ones are kept.
func TestConnectionLimit(t *testing.T) {
	n := startNode(t, listening, func(cfg *Config) { cfg.maxConnections = 4 })
	var talking []*client
	for range 4 {
		dial(t, n) // a silent connection
	}
	for range 4 {
		c := dial(t, n)
		status, _ := c.lookup("k", 0)
		require.Equal(t, wire.ErrNotFound, status)
		talking = append(talking, c)
	}
	dial(t, n).requireClosed()
	for _, c := range talking {
		status, _ := c.lookup("k", 0)
		require.Equal(t, wire.ErrNotFound, status)
	}
	nc, err := n.Dial(t.Context(), "tcp", n.Addr().String())
	require.NoError(t, err, "the process's own connections are not counted")
	inside := &client{t: t, nc: nc}
	status, _ := inside.lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)
	require.NoError(t, nc.Close())
}
