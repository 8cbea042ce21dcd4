package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"path"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// hostile describes how one connection misbehaves towards a registry or its node, until either side
// closes it.
type hostile struct {
	name string
	http bool
	run  func(nc net.Conn) error
}

// silence waits, without reading, until the peer closes the connection.
func silence(nc net.Conn) error {
	raw, err := nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	const established = 1
	for {
		var info *unix.TCPInfo
		if ctl := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }); ctl != nil || err != nil {
			return nil // closed locally
		}
		if info.State != established {
			return io.EOF
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func sendTo(nc net.Conn, h wire.Header, size int, payload ...[]byte) error {
	h.Size = uint64(size)
	buffers := append(net.Buffers{h.Append(nil)}, payload...)
	_, err := buffers.WriteTo(nc)
	return err
}

// siege is a registry whose embedded node is reached over TCP.
type siege struct {
	*running
	node   string
	target map[string]wire.ID
	blob   digest.Digest // a 32 MiB blob
	upload int           // the number of bytes after which a hostile upload stops
}

const sparseSize = 1 << 40

// newSiege starts a registry that buffers up to writeMemory bytes of uploads. Together, 64 hostile
// uploads send 1.5 times as much.
func newSiege(t testing.TB, writeMemory int) *siege {
	node := porttest.Address(t)
	r := configFile{elliptics: fmt.Sprintf("embedded: %s\nlisten: %s\nwritememory: %d", t.TempDir(), node, writeMemory)}.start(t)
	s := &siege{running: r, node: node, target: make(map[string]wire.ID), upload: writeMemory * 3 / 2 / 64}
	c, err := elliptics.New(elliptics.Config{Remotes: []string{node + ":2"}, KnownOnly: true, WaitTimeout: waitTimeout})
	require.NoError(t, err)
	defer c.Close()
	require.NoError(t, c.Wait(t.Context(), 1))
	sess := c.NewSession(1)
	for name, w := range map[string]elliptics.Write{
		"large": {Data: [][]byte{make([]byte, 16<<20)}}, "sparse": {Data: [][]byte{{'x'}}, Offset: sparseSize - 1},
	} {
		s.target[name] = sess.Key(name)
		_, err := sess.Write(t.Context(), s.target[name], w)
		require.NoError(t, err)
	}
	blob := make([]byte, 32<<20)
	s.blob = digest.Digest(path.Base(pushBlob(t, r.url, blob)))
	return s
}

// hostiles returns the kinds of misbehaving connections that once stalled a registry.
func (s *siege) hostiles() []hostile {
	ask := func(command wire.Command, id wire.ID, flags wire.Flags, attr *wire.IOAttr) func(net.Conn) error {
		var payload []byte
		if attr != nil {
			attr.ID = id
			payload = attr.Append(nil)
		}
		return func(nc net.Conn) error {
			return sendTo(nc, wire.Header{ID: id, Group: 1, Command: command, Flags: flags}, len(payload), payload)
		}
	}
	many := func(n int, f func(net.Conn) error) func(net.Conn) error {
		return func(nc net.Conn) error {
			for range n {
				if err := f(nc); err != nil {
					return err
				}
			}
			return silence(nc)
		}
	}
	zeros := make([]byte, max(1<<20, s.upload))
	announce := func(size, sent int) func(net.Conn) error {
		return func(nc net.Conn) error {
			attr := wire.IOAttr{ID: s.target["large"], Size: uint64(size - wire.IOAttrSize)}
			h := wire.Header{ID: attr.ID, Group: 1, Command: wire.CmdWrite, Flags: wire.FlagNeedAck}
			if err := sendTo(nc, h, size, attr.Append(nil)[:min(sent, wire.IOAttrSize)], zeros[:max(0, sent-wire.IOAttrSize)]); err != nil {
				return err
			}
			return silence(nc)
		}
	}
	large, sparse := s.target["large"], s.target["sparse"]
	key := wire.IOAttr{ID: large}
	bulk := wire.Header{ID: large, Group: 1, Command: wire.CmdBulkRead, Size: 70_000 * wire.IOAttrSize}
	keys := append(bulk.Append(nil), bytes.Repeat(key.Append(nil), 70_000)...)
	return []hostile{
		{"silent", false, silence},
		{"64 MiB announced and nothing sent", false, announce(64<<20, 0)},
		{"64 MiB announced and a part sent", false, announce(64<<20, 1<<20)},
		{"large reads that are not taken", false, many(4, ask(wire.CmdRead, large, 0, &wire.IOAttr{}))},
		{"70,000 keys read and not taken", false, func(nc net.Conn) error {
			if _, err := nc.Write(keys); err != nil {
				return err
			}
			return silence(nc)
		}},
		{"checksums of a huge sparse record", false, many(40, ask(wire.CmdLookup, sparse, wire.FlagChecksum, nil))},
		{"reads of a huge sparse record with checksums", false, many(40, ask(wire.CmdRead, sparse, 0, &wire.IOAttr{Flags: wire.IOChecksum}))},
		{"uploads that stop", true, func(nc net.Conn) error {
			_, err := fmt.Fprintf(nc, "POST /v2/hello/blobs/uploads/?digest=%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 67108864\r\n\r\n", digest.FromString("x"))
			if err == nil {
				_, err = nc.Write(zeros[:s.upload])
			}
			if err != nil {
				return err
			}
			return silence(nc)
		}},
		{"downloads that are not read", true, func(nc net.Conn) error {
			if _, err := fmt.Fprintf(nc, "GET /v2/hello/blobs/%s HTTP/1.1\r\nHost: localhost\r\n\r\n", s.blob); err != nil {
				return err
			}
			return silence(nc)
		}},
	}
}

// under keeps hostile connections open, and reconnects them as needed, until it is stopped.
func (s *siege) under(h hostile, connections int) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	addr := s.node
	if h.http {
		addr = s.Addr().String()
	}
	var wg sync.WaitGroup
	for range connections {
		wg.Go(func() {
			for ctx.Err() == nil {
				nc, err := net.Dial("tcp", addr)
				if err != nil {
					return
				}
				end := context.AfterFunc(ctx, func() { nc.Close() })
				_ = h.run(nc)
				end()
				nc.Close()
			}
		})
	}
	return func() { cancel(); wg.Wait() }
}

// round pushes an image and pulls it.
func (s *siege) round(n int) error {
	image := registrytest.NewManifest(registrytest.Config(fmt.Sprintf(`{"n":%d}`, n)), registrytest.Layer(random(1<<20)))
	c := registrytest.New(nil, s.url)
	if err := c.TryPush("images", image, "latest"); err != nil {
		return err
	}
	return c.TryPull("images", "latest", image)
}

// All of a client's pushes and pulls succeed while 64 connections of each hostile kind are open.
// The test is not parallel, because its busy goroutines would make the short timeouts of other
// tests expire.
func TestHostileNeighbours(t *testing.T) {
	longtest.SkipConcurrent(t)
	count, rounds := 64, 3
	if testing.Short() {
		count, rounds = 16, 1
	}
	s := newSiege(t, 32<<20)
	for _, h := range s.hostiles() {
		t.Run(h.name, func(t *testing.T) {
			stop := s.under(h, count)
			defer stop()
			for n := range rounds {
				require.NoError(t, s.round(n))
			}
		})
	}
}

// BenchmarkHostile measures pushes and pulls while 64 connections of each hostile kind are open.
// The metric ratio is the rate with these connections divided by the rate without them. The two
// rates are measured alternately, so that other load affects both equally.
func BenchmarkHostile(b *testing.B) {
	s := newSiege(b, 128<<20) // the default
	n := 0
	rate := func(d time.Duration) float64 {
		began, from := time.Now(), n
		for time.Since(began) < d {
			n++
			require.NoError(b, s.round(n))
		}
		return float64(n-from) / time.Since(began).Seconds()
	}
	rate(time.Second)
	for _, h := range s.hostiles() {
		b.Run(h.name, func(b *testing.B) {
			var alone, besieged float64
			for b.Loop() {
				for range 3 {
					alone += rate(time.Second)
					stop := s.under(h, 64)
					time.Sleep(500 * time.Millisecond)
					rate(500 * time.Millisecond) // warm up with at least one image while the connections are established
					besieged += rate(2 * time.Second)
					stop()
				}
			}
			b.ReportMetric(besieged/float64(3*b.N), "images/s")
			b.ReportMetric(besieged/alone, "ratio")
		})
	}
}
