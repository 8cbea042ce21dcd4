package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// WriteRecord has the same result as a WRITE with the same attributes, on a real disk and for parts
// of any length.
func TestWriteRecord(t *testing.T) {
	n := startNode(t)
	c := dial(t, n)
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range 40 {
		data := make([]byte, 1+rng.IntN(1<<(8+rng.IntN(13))))
		for j := range data {
			data[j] = byte(rng.Uint32())
		}
		var parts [][]byte
		for rest := data; len(rest) > 0; {
			k := min(len(rest), rng.IntN(100_000))
			parts, rest = append(parts, rest[:k]), rest[k:]
		}
		io := wire.IOAttr{Timestamp: wire.Time{Sec: uint64(i), Nsec: 5}, UserFlags: uint64(i), Flags: []wire.IOFlags{0, wire.IONoChecksum}[i%2]}
		require.Equal(t, wire.OK, c.write("request", io, string(data)).Status)
		io.ID = key("direct") // WriteRecord replaces this ID
		done := 0
		wait, err := n.WriteRecord(t.Context(), 1, io, parts, func() { done++ })
		require.NoError(t, err)
		require.NoError(t, wait(t.Context()))
		require.Equal(t, 1, done)

		s, want, _ := c.read("request", 0, 0, 0)
		require.Equal(t, wire.OK, s)
		s, got, read := c.read("direct", 0, 0, 0)
		require.Equal(t, wire.OK, s)
		require.True(t, read == string(data), "%d bytes in %d parts", len(data), len(parts))
		want.ID, want.Parent = got.ID, got.Parent
		require.Equal(t, want, got)
	}
}

// For cases that WriteRecord cannot handle or diagnose, the caller must send a request. Other
// failures have the same status as a request would.
func TestFailedWrites(t *testing.T) {
	write := func(n *Node, group uint32, io wire.IOAttr, data string) error {
		io.ID = key("a")
		done := false
		_, err := n.WriteRecord(t.Context(), group, io, [][]byte{[]byte(data)}, func() { done = true })
		require.Equal(t, !errors.Is(err, ErrNeedsRequest), done, err)
		return err
	}
	n := startNode(t, twoBackends(t))
	require.ErrorIs(t, write(n, 7, wire.IOAttr{}, "x"), ErrNeedsRequest, "no such group")
	require.ErrorIs(t, write(n, 1, wire.IOAttr{}, ""), wire.ErrNotFound, "no data")
	require.NoError(t, write(n, 1, wire.IOAttr{Timestamp: wire.Time{Sec: 2}}, "x"))
	require.ErrorIs(t, write(n, 1, wire.IOAttr{Flags: wire.IOCASTimestamp, Timestamp: wire.Time{Sec: 1}}, "x"), wire.ErrConflict)
	n.backends[0].readOnly.Store(true)
	require.ErrorIs(t, write(n, 1, wire.IOAttr{}, "x"), wire.ErrReadOnly)
	require.NoError(t, n.Close())
	require.ErrorIs(t, write(n, 2, wire.IOAttr{}, "x"), ErrNeedsRequest, "closed")

	two := twoBackends(t)
	n = startNode(t, two, func(cfg *Config) { cfg.Backends[1].Group = 1 })
	require.ErrorIs(t, write(n, 1, wire.IOAttr{}, "x"), ErrNeedsRequest, "the group has two logs")
	n = startNode(t, func(cfg *Config) { cfg.Intercept = func(wire.Header) Fault { return Fault{} } })
	require.ErrorIs(t, write(n, 1, wire.IOAttr{}, "x"), ErrNeedsRequest, "faults are for requests")
}

// Compaction must be able to replace a list that appends have made longer than any request.
func TestCompareAndSwapOfALongRecord(t *testing.T) {
	n := startNode(t, func(cfg *Config) { cfg.MaxRequest = minMaxRequest })
	write := func(io wire.IOAttr, data []byte) error {
		io.ID = key("list")
		_, err := n.WriteRecord(t.Context(), 1, io, [][]byte{data}, func() {})
		return err
	}
	long := make([]byte, minMaxRequest+1)
	require.NoError(t, write(wire.IOAttr{Flags: wire.IOAppend}, long[1:]))
	require.NoError(t, write(wire.IOAttr{Flags: wire.IOAppend}, long[:1]))
	swap := wire.IOAttr{Flags: wire.IOCompareAndSwap, Parent: sum512(long)}
	require.Equal(t, wire.ErrInvalid, dial(t, n).write("list", swap, "short").Status)
	require.ErrorIs(t, write(wire.IOAttr{Flags: wire.IOCompareAndSwap}, []byte("short")), wire.ErrConflict)
	require.NoError(t, write(swap, []byte("short")))
}

// hangingFS is a disk whose writes block while the mutex in the field stuck is locked.
type hangingFS struct {
	vfs.FS
	stuck   sync.RWMutex
	blocked func() // called when a write begins to block
}

func (f *hangingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	return hangingFile{file, f}, err
}

type hangingFile struct {
	vfs.File
	fs *hangingFS
}

func (f hangingFile) WriteAt(p []byte, at int64) (int, error) {
	if !f.fs.stuck.TryRLock() {
		f.fs.blocked()
		f.fs.stuck.RLock()
	}
	defer f.fs.stuck.RUnlock()
	return f.File.WriteAt(p, at)
}

// The caller of a write does not wait for a disk that hangs. The write's buffer stays in use until
// the disk has finished.
func TestWriteRecordOnHangingDisk(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	fs := &hangingFS{FS: vfs.NewMem(), blocked: cancel}
	n := startNode(t, func(cfg *Config) {
		cfg.engineOptions = func(_ Backend, opt *engine.Options) { opt.FS = fs }
	})
	fs.stuck.Lock()
	released := make(chan struct{})
	data := bytes.Repeat([]byte("x"), 300_000)
	_, err := n.WriteRecord(ctx, 1, wire.IOAttr{ID: key("a")}, [][]byte{data}, func() { close(released) })
	require.ErrorIs(t, err, context.Canceled)
	select {
	case <-released:
		t.Error("the disk still reads the data")
	default:
	}
	fs.stuck.Unlock()
	<-released
}

// A power loss may drop the most recent writes, but never an earlier write without all later
// writes, and never an acknowledged write.
func TestPowerFailureKeepsOrder(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			fs, dir := vfs.NewCrashableMem(), t.TempDir()
			open := func(fs vfs.FS) *Node {
				return startNode(t, func(cfg *Config) {
					cfg.Backends[0].Dir = dir
					cfg.engineOptions = func(_ Backend, opt *engine.Options) { opt.FS, opt.SegmentSize = fs, 1<<20 }
				})
			}
			n := open(fs)
			const writes = 30
			name := func(i int) string { return fmt.Sprint("record ", i) }
			content := func(i int) []byte { return bytes.Repeat([]byte{byte(i + 1)}, 1+i*i*i*50%400_000) }
			crashAt, stored := 1+rng.IntN(writes-1), 0
			var waits []func(context.Context) error
			for i := range crashAt {
				wait, err := n.WriteRecord(t.Context(), 1, wire.IOAttr{ID: key(name(i))}, [][]byte{content(i)}, func() {})
				require.NoError(t, err)
				if waits = append(waits, wait); rng.IntN(8) == 0 {
					require.NoError(t, wait(t.Context()))
					stored = i + 1
				}
			}
			disk := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 30, 70, 100}[seed%4], RNG: rng})
			for _, wait := range waits {
				require.NoError(t, wait(t.Context()))
			}
			require.NoError(t, n.Close())
			c := dial(t, open(disk))
			var there []bool
			for i := range crashAt {
				s, _, got := c.read(name(i), 0, 0, 0)
				there = append(there, s == wire.OK)
				require.True(t, s != wire.OK || got == string(content(i)), "record %d", i)
			}
			kept := slices.Index(append(there, false), false)
			require.NotContains(t, there[kept:], true, "%d of %d are there, and a later one", kept, crashAt)
			require.GreaterOrEqual(t, kept, stored)
		})
	}
}

// A caller that gives up is not a failure of the disk, whatever cause it gives to its context.
func TestCanceledCallIsNotLogged(t *testing.T) {
	var log bytes.Buffer
	n := startNode(t, func(cfg *Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
	})
	cause := errors.New("the caller has seen enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	require.ErrorIs(t, n.Scan(ctx, 1, wire.ID{}, key("last"), func(*wire.IOAttr) error { return nil }), cause)
	_, _, err := n.Read(ctx, 1, &wire.IOAttr{ID: key("uncached")})
	require.Error(t, err)
	require.NoError(t, n.Close()) // waits for the calls, which finish in the background
	require.Empty(t, log.String())
}
