package node

import (
	"bytes"
	"crypto/sha512"
	"flag"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"runtime/debug"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/unixsock"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// The tests create much garbage and keep little, so the garbage collector can run less often.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(256 << 20) // reusing memory is cheaper than faulting in new pages
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	// Several tests mostly wait, so let them overlap. A -parallel flag on the command line
	// overrides this.
	_ = flag.Set("test.parallel", "6")
	goleak.VerifyTestMain(m)
}

// testLog returns a logger that writes to the test's output.
func testLog(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), nil))
}

// startNode opens a node with backend 1 in group 1, and closes the node at the end of the test. The
// functions in edit can change the configuration first.
func startNode(t testing.TB, edit ...func(*Config)) *Node {
	t.Helper()
	cfg := Config{
		Backends: []Backend{{ID: 1, Group: 1, Dir: filepath.Join(t.TempDir(), "group-1")}},
		Logger:   testLog(t),
		MinFree:  1, // no reserve files

		engineOptions: unsynced,
	}
	for _, e := range edit {
		e(&cfg)
	}
	n, err := Open(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	return n
}

// unsynced makes a backend skip syncs, which is safe because no test simulates a power loss on a
// real disk.
func unsynced(_ Backend, opt *engine.Options) { opt.FS = unsyncedFS{vfs.Default} }

type unsyncedFS struct{ vfs.FS }

func (fs unsyncedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return unsyncedFile(fs.FS.Create(name, c))
}

func (fs unsyncedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return unsyncedFile(fs.FS.OpenReadWrite(name, c, opts...))
}

func (fs unsyncedFS) OpenDir(name string) (vfs.File, error) { return unsyncedFile(fs.FS.OpenDir(name)) }

func unsyncedFile(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return noSync{f}, nil
}

type noSync struct{ vfs.File }

func (noSync) Sync() error                { return nil }
func (noSync) SyncData() error            { return nil }
func (noSync) SyncTo(int64) (bool, error) { return false, nil }

func listening(cfg *Config) { cfg.Listen = "127.0.0.1:0" }

// lowMaxBuffered replaces maxBuffered in tests that stream records. A record above this size still
// has several pieces.
const lowMaxBuffered = 2 * pieceSize

func streamingEarly(cfg *Config) { cfg.maxBuffered = lowMaxBuffered }

// client is a minimal protocol client that sends raw packets.
type client struct {
	t     testing.TB
	nc    net.Conn
	trans uint64
}

// dial connects in process, or over TCP or a unix socket if the node listens.
func dial(t testing.TB, n *Node) *client {
	t.Helper()
	var nc net.Conn
	var err error
	switch {
	case n.listener != nil:
		nc, err = net.Dial("tcp", n.Addr().String())
	case n.socket != nil:
		nc, err = unixsock.Dial(t.Context(), n.cfg.Socket)
	default:
		nc, err = n.Dial(t.Context(), "tcp", n.Addr().String())
		nc = queueWrites(nc)
	}
	require.NoError(t, err)
	t.Cleanup(func() { nc.Close() })
	return &client{t: t, nc: nc}
}

// queuedWrites makes a pipe buffer writes and the final close, as a socket does.
type queuedWrites struct {
	net.Conn
	queue chan []byte // a nil item closes the connection
}

func queueWrites(nc net.Conn) net.Conn {
	q := &queuedWrites{Conn: nc, queue: make(chan []byte, 2000)}
	go func() {
		defer nc.Close()
		for b := range q.queue {
			if b == nil {
				return
			}
			if _, err := nc.Write(b); err != nil {
				return
			}
		}
	}()
	return q
}

func (q *queuedWrites) Write(b []byte) (int, error) {
	q.queue <- append([]byte{}, b...)
	return len(b), nil
}

func (q *queuedWrites) Close() error {
	q.queue <- nil
	return q.SetWriteDeadline(time.Now().Add(time.Second)) // the peer may have stopped reading
}

func (q *queuedWrites) SetReadDeadline(t time.Time) error {
	_ = q.Conn.SetReadDeadline(t) // fails if the peer has closed the pipe
	return nil
}

// reply is one packet from the node.
type reply struct {
	wire.Header
	payload []byte
}

// send sends a request and returns its transaction number.
func (c *client) send(h wire.Header, payload ...[]byte) uint64 {
	c.t.Helper()
	c.trans++
	h.Trans = c.trans
	c.sendRaw(h, payload...)
	return h.Trans
}

func (c *client) sendRaw(h wire.Header, payload ...[]byte) {
	c.t.Helper()
	h.Size = 0
	for _, p := range payload {
		h.Size += uint64(len(p))
	}
	packet := net.Buffers{h.Append(nil)}
	if h.Size > 1<<20 { // avoid copying large payloads
		packet = append(packet, payload...)
	} else {
		packet[0] = append(packet[0], bytes.Join(payload, nil)...)
	}
	_, err := packet.WriteTo(c.nc)
	require.NoError(c.t, err)
}

// receive reads the next packet.
func (c *client) receive() reply {
	c.t.Helper()
	r, err := c.tryReceive()
	require.NoError(c.t, err)
	return r
}

func (c *client) tryReceive() (r reply, err error) {
	if err := c.nc.SetReadDeadline(time.Now().Add(20 * time.Second)); err != nil {
		return r, err
	}
	head := make([]byte, wire.HeaderSize)
	if _, err := io.ReadFull(c.nc, head); err != nil {
		return r, err
	}
	if err := r.Decode(head); err != nil {
		return r, err
	}
	r.payload = make([]byte, r.Size)
	_, err = io.ReadFull(c.nc, r.payload)
	return r, err
}

// call sends one request and returns the reply, which must be a single packet.
func (c *client) call(h wire.Header, payload ...[]byte) reply {
	c.t.Helper()
	trans := c.send(h, payload...)
	r := c.receive()
	require.Equal(c.t, trans, r.Trans)
	require.Zero(c.t, r.Flags&wire.FlagMore, "one packet only")
	return r
}

func key(name string) wire.ID { return wire.HashID("", name) }

// write sends a WRITE to group 1.
func (c *client) write(name string, attributes wire.IOAttr, data string) reply {
	c.t.Helper()
	return c.call(c.writeRequest(name, &attributes, data))
}

func (c *client) writeRequest(name string, io *wire.IOAttr, data string) (wire.Header, []byte) {
	io.ID = key(name)
	io.Size = uint64(len(data))
	return wire.Header{ID: io.ID, Group: 1, Command: wire.CmdWrite, Flags: wire.FlagNeedAck}, append(io.Append(nil), data...)
}

// read sends a READ and returns status, attribute and data.
func (c *client) read(name string, offset, size uint64, flags wire.IOFlags) (wire.Status, wire.IOAttr, string) {
	c.t.Helper()
	id := key(name)
	io := wire.IOAttr{ID: id, Parent: id, Offset: offset, Size: size, Flags: flags}
	r := c.call(wire.Header{ID: id, Group: 1, Command: wire.CmdRead, Flags: wire.FlagNeedAck}, io.Append(nil))
	var got wire.IOAttr
	if r.Status != wire.OK {
		require.Empty(c.t, r.payload)
		return r.Status, got, ""
	}
	require.NoError(c.t, got.Decode(r.payload))
	require.EqualValues(c.t, len(r.payload)-wire.IOAttrSize, got.Size)
	return r.Status, got, string(r.payload[wire.IOAttrSize:])
}

func (c *client) lookup(name string, flags wire.Flags) (wire.Status, wire.FileInfo) {
	c.t.Helper()
	r := c.call(wire.Header{ID: key(name), Group: 1, Command: wire.CmdLookup, Flags: wire.FlagNeedAck | flags})
	var info wire.FileInfo
	if r.Status == wire.OK {
		require.NoError(c.t, info.Decode(r.payload))
	}
	return r.Status, info
}

func (c *client) del(name string) wire.Status {
	c.t.Helper()
	id := key(name)
	io := wire.IOAttr{ID: id, Parent: id}
	return c.call(wire.Header{ID: id, Group: 1, Command: wire.CmdDel, Flags: wire.FlagNeedAck}, io.Append(nil)).Status
}

// assertEqual is an assertion that is safe outside the test's own goroutine.
func assertEqual[T comparable](t testing.TB, want, got T) bool {
	t.Helper()
	if want != got {
		t.Errorf("expected %v, got %v", want, got)
	}
	return want == got
}

func sum512(b []byte) [64]byte { return sha512.Sum512(b) }
