package node

import (
	"context"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// both runs a test over the in-process connection, over TCP, and over a unix socket.
func both(t *testing.T, test func(t *testing.T, transport func(*Config))) {
	t.Run("pipe", func(t *testing.T) { test(t, func(*Config) {}) })
	t.Run("tcp", func(t *testing.T) { test(t, listening) })
	t.Run("unix", func(t *testing.T) {
		test(t, func(cfg *Config) { cfg.Socket = filepath.Join(t.TempDir(), "s") })
	})
}

// requireClosed reads until the node has closed the connection.
func (c *client) requireClosed() {
	c.t.Helper()
	require.NoError(c.t, c.nc.SetReadDeadline(time.Now().Add(20*time.Second)))
	_, err := io.Copy(io.Discard, c.nc)
	if timeout, ok := errors.AsType[net.Error](err); ok {
		require.False(c.t, timeout.Timeout(), "the connection is still open")
	}
}

func TestAcknowledges(t *testing.T) {
	c := dial(t, startNode(t))
	id := key("missing")
	io := wire.IOAttr{ID: id}
	for _, cmd := range []wire.Command{wire.CmdLookup, wire.CmdRead, wire.CmdDel} {
		r := c.call(wire.Header{ID: id, Group: 1, Command: cmd}, io.Append(nil))
		require.Equal(t, wire.ErrNotFound, r.Status, "%v fails without NEED_ACK", cmd)
		require.Equal(t, wire.FlagReply, r.Flags)
	}
	// The reply echoes the flags except for NEED_ACK and MORE. With MORE, the client would wait for
	// further packets forever.
	r := c.call(wire.Header{ID: id, Group: 1, Command: wire.CmdLookup, TraceID: 7,
		Flags: wire.FlagNeedAck | wire.FlagMore | wire.FlagNoLock | wire.FlagTrace})
	require.Equal(t, wire.FlagNoLock|wire.FlagTrace|wire.FlagReply, r.Flags)
	require.EqualValues(t, 7, r.TraceID)
	require.EqualValues(t, 1, r.Backend)

	// The node sends no reply to a successful DEL without NEED_ACK, nor to an unknown command
	// without a backend. The next reply must therefore be the reply to the lookup.
	require.Equal(t, wire.OK, c.write("k", wire.IOAttr{}, "x").Status)
	c.send(wire.Header{ID: key("k"), Group: 1, Command: wire.CmdDel}, io.Append(nil))
	c.send(wire.Header{ID: key("k"), Group: 9, Command: 200})
	status, _ := c.lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)

	r = c.call(wire.Header{ID: id, Group: 1, Command: 200})
	require.Equal(t, wire.ErrNotSupported, r.Status)
	require.EqualValues(t, 1, r.Backend)
	r = c.call(wire.Header{ID: id, Group: 9, Command: wire.CmdLookup, Flags: wire.FlagNeedAck})
	require.Equal(t, wire.ErrNotSupported, r.Status)
	require.EqualValues(t, -1, r.Backend)
	for _, b := range []int32{2, -1, math.MinInt32, math.MaxInt32} {
		r = c.call(wire.Header{ID: id, Backend: b, Command: wire.CmdLookup, Flags: wire.FlagNeedAck | wire.FlagDirectBackend})
		require.Equal(t, wire.ErrNotSupported, r.Status)
		require.EqualValues(t, -1, r.Backend)
	}
}

// The node ignores incoming packets that are marked as replies.
func TestAnswersAreIgnored(t *testing.T) {
	c := dial(t, startNode(t))
	for range 3 {
		c.send(wire.Header{Command: wire.CmdLookup, Flags: wire.FlagReply}, make([]byte, 100_000))
	}
	status, _ := c.lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)
}

func TestRequestThatIsTooLarge(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport, func(cfg *Config) { cfg.MaxRequest = 1 << 20 })
		for _, size := range []uint64{1<<20 + 1, math.MaxInt64, math.MaxUint64} {
			c := dial(t, n)
			h := wire.Header{ID: key("k"), Group: 1, Command: wire.CmdWrite, Trans: 5, Size: size}
			go func() {
				c.nc.Write(h.Append(nil))
				c.nc.Write(make([]byte, 100_000))
			}()
			r := c.receive()
			require.Equal(t, wire.ErrInvalid, r.Status)
			require.EqualValues(t, 5, r.Trans)
			c.requireClosed()
		}
		c := dial(t, n)
		data := strings.Repeat("x", 1<<20-wire.IOAttrSize)
		require.Equal(t, wire.OK, c.write("k", wire.IOAttr{}, data).Status, "the limit itself is fine")
		c.sendRaw(wire.Header{Flags: wire.FlagReply, Command: wire.CmdRead}, make([]byte, 1<<20))
		_, err := c.nc.Write((&wire.Header{Flags: wire.FlagReply, Size: 1<<20 + 1}).Append(nil))
		require.NoError(t, err)
		c.requireClosed()
	})
}

// TestClientLeaves closes connections at every stage of a request. The node keeps running, leaks
// nothing, and does not execute incomplete requests.
func TestClientLeaves(t *testing.T) {
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport)
		probe := dial(t, n)
		h, payload := probe.writeRequest("k", &wire.IOAttr{}, strings.Repeat("x", 100_000))
		h.Size = uint64(len(payload))
		packet := append(h.Append(nil), payload...)
		for _, cut := range []int{0, 1, wire.HeaderSize - 1, wire.HeaderSize, wire.HeaderSize + 5,
			wire.HeaderSize + wire.IOAttrSize, 50_000, len(packet) - 1} {
			c := dial(t, n)
			go c.nc.Write(packet[:cut])
			if cut > 0 {
				// Give the node time to read part of the request.
				time.Sleep(time.Millisecond)
			}
			c.nc.Close()
		}
		require.Eventually(t, func() bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return len(n.conns) == 1
		}, 10*time.Second, time.Millisecond)
		requireBuffersReleased(t, n)
		status, _ := probe.lookup("k", 0)
		require.Equal(t, wire.ErrNotFound, status)
		// A complete request is executed although no client waits for the reply.
		c := dial(t, n)
		nc := c.nc
		if queued, ok := nc.(*queuedWrites); ok { // Close would give up on a queued write after a second
			nc = queued.Conn
		}
		_, err := nc.Write(packet)
		require.NoError(t, err)
		c.nc.Close()
		require.Eventually(t, func() bool {
			status, _ := probe.lookup("k", 0)
			return status == wire.OK
		}, 10*time.Second, time.Millisecond)
	})
}

// requireBuffersReleased waits until all payload buffers have been released.
func requireBuffersReleased(t testing.TB, n *Node) {
	t.Helper()
	for _, m := range []*memory{n.internal.requests, n.internal.replies, n.tables,
		n.external.requests, n.external.replies, n.external.small, n.external.newRequests, n.external.huge, n.external.newReplies} {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, m.inUse.Acquire(ctx, m.limit), "buffers are still borrowed")
		m.inUse.Release(m.limit)
	}
}

// requireBacklog waits until a connection has used up its memory for replies.
func requireBacklog(t testing.TB, n *Node) {
	t.Helper()
	require.Eventually(t, func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		for c := range n.conns {
			if !c.out.ahead.TryAcquire(maxAhead) {
				return true
			}
			c.out.ahead.Release(maxAhead)
		}
		return false
	}, 10*time.Second, time.Millisecond)
}

// TestSlowReader has a client that requests much more than it reads. The node buffers a limited
// amount, keeps serving other clients, and frees everything when the client is disconnected.
func TestSlowReader(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport, func(cfg *Config) { cfg.MaxMemory = 64 << 20 })
		other := dial(t, n)
		require.Equal(t, wire.OK, other.write("k", wire.IOAttr{}, strings.Repeat("x", 4<<20)).Status)
		slow := dial(t, n)
		id := key("k")
		attr := wire.IOAttr{ID: id}
		h := wire.Header{ID: id, Group: 1, Command: wire.CmdRead, Size: wire.IOAttrSize}
		packet := attr.Append(h.Append(nil))
		var asking sync.WaitGroup
		asking.Go(func() {
			// Send more requests than the node admits at once. The rest stay in the socket.
			for range 4 * maxInflight {
				if _, err := slow.nc.Write(packet); err != nil {
					return
				}
			}
		})
		requireBacklog(t, n)
		for range 10 {
			require.Equal(t, wire.OK, other.write("other", wire.IOAttr{}, "x").Status)
			status, _ := other.lookup("other", 0)
			require.Equal(t, wire.OK, status)
			_, _, data := other.read("k", 0, 0, 0)
			require.Len(t, data, 4<<20)
		}
		slow.nc.Close()
		asking.Wait()
		requireBuffersReleased(t, n)
		_, _, data := other.read("k", 0, 0, 0)
		require.Len(t, data, 4<<20)
	})
}

// TestManyInFlight pipelines more requests than the node admits at once, and reads all replies.
func TestManyInFlight(t *testing.T) {
	both(t, func(t *testing.T, transport func(*Config)) {
		c := dial(t, startNode(t, transport))
		require.Equal(t, wire.OK, c.write("k", wire.IOAttr{}, "x").Status)
		const total = 5 * maxInflight
		go func() {
			h := wire.Header{ID: key("k"), Group: 1, Command: wire.CmdLookup}
			for i := range total {
				h.Trans = uint64(i)
				c.nc.Write(h.Append(nil))
			}
		}()
		seen := make(map[uint64]bool)
		for range total {
			r := c.receive()
			require.Equal(t, wire.OK, r.Status)
			require.False(t, seen[r.Trans])
			seen[r.Trans] = true
		}
	})
}

// TestLargeAndSmall moves records of many sizes both ways, with a few in flight, and compares the
// bytes.
func TestLargeAndSmall(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	both(t, func(t *testing.T, transport func(*Config)) {
		// Provide enough memory for all requests. Otherwise, on a slow machine, the node would
		// reclaim the buffers of some requests.
		n := startNode(t, transport, func(cfg *Config) {
			cfg.MaxPeerMemory = 512 << 20
			// Only the pipe transport keeps the default limit. Sockets use a lower limit, so that
			// they move less data.
			if cfg.Listen != "" || cfg.Socket != "" {
				cfg.maxBuffered = 5 << 20
			}
		})
		limit := int(n.cfg.maxBuffered)
		sizes := []int{1, inlinePayload, inlinePayload + 1, readBuffer, 1 << 20, 4<<20 + 17, limit + 1}
		if n.listener == nil && n.socket == nil { // this size limit is the same for all transports
			sizes = append(sizes, limit)
		}
		if testing.Short() { // large records are slow under the race detector
			sizes = sizes[:5]
		}
		var wg sync.WaitGroup
		for _, size := range sizes {
			wg.Go(func() {
				rng := rand.NewChaCha8([32]byte{byte(size), byte(size >> 8), byte(size >> 16), byte(size >> 24)})
				b := make([]byte, size)
				rng.Read(b)
				data, sum := string(b), sum512(b)
				c := dial(t, n)
				name := strconv.Itoa(size)
				if !assertEqual(t, wire.OK, c.write(name, wire.IOAttr{}, data).Status) {
					return
				}
				status, attr, got := c.read(name, 0, 0, wire.IOChecksum)
				assertEqual(t, wire.OK, status)
				assertEqual(t, uint64(size), attr.TotalSize)
				assertEqual(t, sum, attr.Parent)
				if got != data {
					t.Errorf("%d bytes came back as others", size)
				}
				_, _, got = c.read(name, uint64(size/3), uint64(size/2), 0)
				if want := data[size/3:][:min(max(size/2, 1), size-size/3)]; size/2 > 0 && got != want {
					t.Errorf("a range of %d bytes came back as another", size)
				}
				_, info := c.lookup(name, wire.FlagChecksum)
				assertEqual(t, sum, info.Checksum)
			})
		}
		wg.Wait()
		requireBuffersReleased(t, n)
	})
}

func TestReads(t *testing.T) {
	c := dial(t, startNode(t))
	require.Equal(t, wire.OK, c.write("k", wire.IOAttr{}, "0123456789").Status)
	for _, tt := range []struct {
		offset, size uint64
		status       wire.Status
		data         string
	}{
		{0, 0, 0, "0123456789"},
		{0, 3, 0, "012"},
		{6, 4, 0, "6789"},
		{6, 400, 0, "6789"},
		{9, math.MaxUint64, 0, "9"},
		{10, 0, wire.ErrTooBig, ""},
		{10, 1, wire.ErrTooBig, ""},
		{math.MaxUint64, math.MaxUint64, wire.ErrTooBig, ""},
	} {
		status, attr, data := c.read("k", tt.offset, tt.size, 0)
		require.Equal(t, tt.status, status, "%+v", tt)
		require.Equal(t, tt.data, data, "%+v", tt)
		if status == wire.OK {
			require.EqualValues(t, 10, attr.TotalSize)
			require.Equal(t, tt.offset, attr.Offset)
			require.Equal(t, [64]byte(key("k")), attr.Parent, "as sent")
		}
	}
	require.Equal(t, wire.OK, c.write("empty", wire.IOAttr{Flags: oneShot}, "").Status)
	status, attr, data := c.read("empty", 0, 5, wire.IOChecksum)
	require.Equal(t, wire.OK, status)
	require.Empty(t, data)
	require.Zero(t, attr.Parent)
	status, _, _ = c.read("empty", 5, 0, 0)
	require.Equal(t, wire.ErrTooBig, status)
	status, _ = c.lookup("empty", 0)
	require.Equal(t, wire.ErrNotFound, status, "an empty record can be read but not looked up")
	status, _, _ = c.read("k", 0, 0, wire.IOCacheOnly)
	require.Equal(t, wire.ErrNotSupported, status)
	h := wire.Header{ID: key("k"), Group: 1, Command: wire.CmdRead}
	require.Equal(t, wire.ErrInvalid, c.call(h, make([]byte, 207)).Status)
	h.Command = wire.CmdDel
	require.Equal(t, wire.ErrInvalid, c.call(h, make([]byte, 207)).Status)
}

func TestBulkRead(t *testing.T) {
	c := dial(t, startNode(t, streamingEarly))
	for _, name := range []string{"a", "b", "large"} {
		data := name
		if name == "large" {
			data = strings.Repeat("x", lowMaxBuffered+1)
		}
		require.Equal(t, wire.OK, c.write(name, wire.IOAttr{UserFlags: 3}, data).Status)
	}
	first := wire.IOAttr{ID: key("a")}
	payload := first.Append(nil)
	names := []string{"a", "missing", "large", "b", "a"}
	for _, name := range names {
		io := wire.IOAttr{ID: key(name)}
		payload = io.Append(payload)
	}
	h := wire.Header{ID: key("a"), Group: 1, Command: wire.CmdBulkRead, Flags: wire.FlagNeedAck}
	c.send(h, payload)
	for _, name := range names {
		r := c.receive()
		require.Equal(t, wire.CmdRead, r.Command)
		require.Equal(t, wire.FlagReply|wire.FlagMore, r.Flags)
		if name == "missing" {
			require.Equal(t, wire.ErrNotFound, r.Status)
			require.Equal(t, key("a"), r.ID, "the request's")
			require.Empty(t, r.payload)
			continue
		}
		require.Equal(t, key(name), r.ID)
		var io wire.IOAttr
		require.NoError(t, io.Decode(r.payload))
		require.Equal(t, key(name), io.ID)
		require.EqualValues(t, 3, io.UserFlags)
		if name != "large" {
			require.Equal(t, name, string(r.payload[wire.IOAttrSize:]))
		}
		require.EqualValues(t, len(r.payload)-wire.IOAttrSize, io.Size)
	}
	r := c.receive()
	require.Equal(t, wire.CmdBulkRead, r.Command)
	require.Equal(t, wire.FlagReply, r.Flags)
	require.Equal(t, wire.OK, r.Status)

	require.Equal(t, wire.OK, c.call(h, first.Append(nil)).Status, "no keys")
	require.Equal(t, wire.ErrInvalid, c.call(h).Status)
	require.Equal(t, wire.ErrInvalid, c.call(h, payload[:500]).Status)
}
