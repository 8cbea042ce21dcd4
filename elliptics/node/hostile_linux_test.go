package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// hostile describes how one connection misbehaves towards a node, until either side closes it.
type hostile struct {
	name string
	run  func(nc net.Conn) error
}

func sendTo(nc net.Conn, h wire.Header, size int, payload ...[]byte) error {
	h.Size = uint64(size)
	b := h.Append(nil)
	for _, p := range payload {
		b = append(b, p...)
	}
	_, err := nc.Write(b)
	return err
}

// silence waits, without reading, until the node closes the connection.
func silence(nc net.Conn) error {
	raw, err := nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	for {
		var info *unix.TCPInfo
		if ctl := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }); ctl != nil || err != nil {
			return errors.Join(ctl, err) // closed locally
		}
		if info.State != tcpEstablished {
			return io.EOF
		}
		time.Sleep(20 * time.Millisecond)
	}
}

const tcpEstablished = 1

const (
	hostileRequest = 16 << 20
	sparseSize     = 1 << 40
)

// hostiles returns the kinds of misbehaving clients that a node must tolerate. They expect the
// records "large" and "sparse" to exist.
func hostiles() []hostile {
	send := func(size, sent int) func(net.Conn) error {
		return func(nc net.Conn) error {
			io := wire.IOAttr{ID: key("hostile"), Size: uint64(size - wire.IOAttrSize)}
			h := wire.Header{ID: io.ID, Group: 1, Command: wire.CmdWrite, Flags: wire.FlagNeedAck}
			if err := sendTo(nc, h, size, io.Append(nil), make([]byte, sent)); err != nil {
				return err
			}
			return silence(nc)
		}
	}
	writeHeader := func(size int) (wire.Header, []byte) {
		io := wire.IOAttr{ID: key("hostile"), Size: uint64(size - wire.IOAttrSize)}
		return wire.Header{ID: io.ID, Group: 1, Command: wire.CmdWrite, Flags: wire.FlagNeedAck}, io.Append(nil)
	}
	readOf := func(name string, flags wire.IOFlags) (wire.Header, []byte) {
		io := wire.IOAttr{ID: key(name), Flags: flags}
		return wire.Header{ID: io.ID, Group: 1, Command: wire.CmdRead}, io.Append(nil)
	}
	part := make([]byte, 1<<20)
	large := wire.IOAttr{ID: key("large")}
	bulk := wire.Header{ID: large.ID, Group: 1, Command: wire.CmdBulkRead, Size: 70_000 * wire.IOAttrSize}
	manyKeys := append(bulk.Append(nil), bytes.Repeat(large.Append(nil), 70_000)...)
	return []hostile{
		{"idle", func(nc net.Conn) error { return silence(nc) }},
		{"announces and sends nothing", send(hostileRequest, 0)},
		{"sends a part of much", send(hostileRequest, 1<<20)},
		{"sends a part", send(4<<20, 1<<20)},
		{"sends byte by byte", func(nc net.Conn) error {
			h, attr := writeHeader(hostileRequest)
			if err := sendTo(nc, h, hostileRequest, attr, part); err != nil {
				return err
			}
			for {
				if _, err := nc.Write(part[:1]); err != nil {
					return err
				}
				time.Sleep(20 * time.Millisecond)
			}
		}},
		{"reads nothing", func(nc net.Conn) error {
			for range 4 {
				h, attr := readOf("large", 0)
				if err := sendTo(nc, h, len(attr), attr); err != nil {
					return err
				}
			}
			return silence(nc)
		}},
		{"iterates and reads nothing", func(nc net.Conn) error {
			ask := start(wire.IteratorData)
			for range 2 * maxExternalIterators {
				p := ask.Append(nil)
				if err := sendTo(nc, iteratorHeader(), len(p), p); err != nil {
					return err
				}
			}
			return silence(nc)
		}},
		{"reads 70,000 keys and takes none", func(nc net.Conn) error {
			if _, err := nc.Write(manyKeys); err != nil {
				return err
			}
			return silence(nc)
		}},
		{"requests checksums of a huge sparse record", func(nc net.Conn) error {
			for range 20 {
				h, attr := readOf("sparse", wire.IOChecksum)
				if err := sendTo(nc, h, len(attr), attr); err != nil {
					return err
				}
				h.Command, h.Flags = wire.CmdLookup, wire.FlagChecksum
				if err := sendTo(nc, h, 0); err != nil {
					return err
				}
			}
			return silence(nc)
		}},
		{"sends compare-and-swap writes for a huge sparse record", func(nc net.Conn) error {
			for range 20 {
				io := wire.IOAttr{ID: key("sparse"), Size: 1, Flags: wire.IOCompareAndSwap}
				p := append(io.Append(nil), 'x')
				if err := sendTo(nc, wire.Header{ID: io.ID, Group: 1, Command: wire.CmdWrite, Flags: wire.FlagNeedAck}, len(p), p); err != nil {
					return err
				}
			}
			return silence(nc)
		}},
	}
}

// besiege keeps hostile connections open until the end of the test, and reopens each connection
// that the node closes.
func besiege(t testing.TB, n *Node, connections int, run func(net.Conn) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for range connections {
		wg.Go(func() {
			for ctx.Err() == nil {
				nc, err := net.Dial("tcp", n.Addr().String())
				if err != nil {
					t.Error(err)
					return
				}
				end := context.AfterFunc(ctx, func() { nc.Close() })
				_ = run(nc)
				end()
				nc.Close()
			}
		})
	}
	return func() { cancel(); wg.Wait() }
}

// neighbour is a well-behaved client that works continuously.
type neighbour struct {
	s *elliptics.Session
}

func connectTo(t testing.TB, n *Node, inside bool) neighbour {
	cfg := elliptics.Config{Remotes: []string{n.Remote()}, KnownOnly: true, Logger: slog.New(slog.DiscardHandler), WaitTimeout: 20 * time.Second}
	if inside {
		cfg.Dial = n.Dial
	}
	c, err := elliptics.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	require.NoError(t, c.Wait(t.Context(), 1))
	return neighbour{s: c.NewSession(1)}
}

// step writes a record and reads it again.
func (c neighbour) step(ctx context.Context, name string, data []byte) error {
	k := c.s.Key(name)
	if _, err := c.s.Write(ctx, k, elliptics.Write{Data: [][]byte{data}}); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	r, err := c.s.Read(ctx, k, 0, 0)
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	if !bytes.Equal(data, r.Data) {
		return fmt.Errorf("%s came back as other bytes", name)
	}
	r.Release()
	if _, err := c.s.Lookup(ctx, k); err != nil {
		return fmt.Errorf("lookup: %w", err)
	}
	return nil
}

// startBesieged opens a node that stores the records which the hostile clients request.
func startBesieged(t testing.TB) *Node {
	n := startNode(t, listening, func(cfg *Config) {
		cfg.MaxRequest, cfg.MaxPeerMemory = hostileRequest, 4*hostileRequest
		cfg.Sync, cfg.MinFree = SyncNone, 0 // the default sizes, because a benchmark also uses this node
		cfg.Logger = slog.New(slog.DiscardHandler)
	})
	c := dial(t, n)
	for i := range 16 {
		require.Equal(t, wire.OK, c.write(fmt.Sprint("some", i), wire.IOAttr{}, string(make([]byte, 1<<20))).Status)
	}
	require.Equal(t, wire.OK, c.write("large", wire.IOAttr{}, string(make([]byte, hostileRequest-wire.IOAttrSize))).Status)
	require.Equal(t, wire.OK, c.write("sparse", wire.IOAttr{Offset: sparseSize - 1}, "x").Status)
	return n
}

// TestHostileNeighbours opens hostile connections of each kind, which together request more than
// the external memory budget. An in-process client is unaffected, and an external client still
// makes progress.
func TestHostileNeighbours(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	count := 24
	if testing.Short() {
		count = 16
	}
	n := startBesieged(t)
	for _, h := range hostiles() {
		t.Run(h.name, func(t *testing.T) {
			inside, outside := connectTo(t, n, true), connectTo(t, n, false)
			stop := besiege(t, n, count, h.run)
			defer stop()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			var wg sync.WaitGroup
			defer wg.Wait()
			for who, c := range map[string]neighbour{"inside": inside, "outside": outside} {
				wg.Go(func() {
					rng := rand.NewChaCha8([32]byte{7})
					for _, size := range []int{100, 70_000, 3 << 20} {
						data := make([]byte, size)
						rng.Read(data)
						name := fmt.Sprint(h.name, who, size)
						err := c.step(ctx, name, data)
						for tries := 0; err != nil && who == "outside" && tries < 10; tries++ {
							err = c.step(ctx, name, data)
						}
						if err != nil {
							t.Errorf("%s, %d bytes: %v", who, size, err)
							return
						}
					}
				})
			}
			wg.Wait()
			stop()
			require.Eventually(t, func() bool {
				n.mu.Lock()
				defer n.mu.Unlock()
				return len(n.conns) <= 5 // the connections of the two clients and of startBesieged
			}, 20*time.Second, 10*time.Millisecond, "hostile connections are still there")
			requireBuffersReleased(t, n)
		})
	}
}

// BenchmarkBesieged measures the rate of a client while hostile connections are open.
func BenchmarkBesieged(b *testing.B) {
	kinds := append([]hostile{{name: "undisturbed"}}, hostiles()...)
	for _, h := range kinds {
		for _, inside := range []bool{true, false} {
			b.Run(fmt.Sprintf("%s/inside=%v", h.name, inside), func(b *testing.B) {
				n := startBesieged(b)
				c := connectTo(b, n, inside)
				if h.run != nil {
					defer besiege(b, n, 64, h.run)()
				}
				data := make([]byte, 1<<20)
				b.SetBytes(2 * int64(len(data)))
				failed := 0
				for b.Loop() {
					for c.step(b.Context(), "k", data) != nil {
						failed++
					}
				}
				b.ReportMetric(float64(failed), "failed")
			})
		}
	}
}
