package engine

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

// badDisk injects errors into operations on segments.
type badDisk struct {
	kind errorfs.OpKind // the kind of operation that fails
	err  error
	bad  atomic.Bool
}

func (d *badDisk) on(fs vfs.FS) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if strings.HasSuffix(op.Path, segmentSuffix) && op.Kind == d.kind && d.bad.Load() {
			return d.err
		}
		return nil
	}))
}

// After a failed sync, or a failed write that cannot be undone, no more changes are acknowledged.
// Acknowledged data stays readable, even after a restart.
func TestDiskFails(t *testing.T) {
	for name, kind := range map[string]errorfs.OpKind{"sync": errorfs.OpFileSyncData, "write": errorfs.OpFileWriteAt} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			disk := &badDisk{kind: kind, err: syscall.EIO}
			s := newStore(t, Options{FS: disk.on(fs)})
			setPatterns(t, s, 10, 5000)
			disk.bad.Store(true)
			require.Error(t, set(s, key(3), []byte("never acknowledged")))
			disk.bad.Store(false)
			for i := range 10 {
				require.ErrorIs(t, set(s, key(i), []byte("refused")), ErrReadOnly, "a later sync that succeeds proves nothing")
				require.ErrorIs(t, remove(s, key(i)), ErrReadOnly)
			}
			require.ErrorIs(t, s.Stats().ReadOnly, ErrReadOnly)
			for i := range 10 {
				if i != 3 {
					requireRecord(t, s, key(i), pattern(i, 5000))
				}
			}
			require.ErrorIs(t, s.Close(), ErrReadOnly)

			s = newStore(t, Options{FS: fs})
			for i := range 10 {
				got, err := get(s, key(i))
				require.NoError(t, err)
				if i == 3 && string(got) == "never acknowledged" {
					continue // the failed change may have been applied
				}
				require.Equal(t, pattern(i, 5000), got)
			}
			require.NoError(t, set(s, key(3), []byte("again")))
		})
	}
}

// A full disk refuses only changes that need space. Reads and deletions work, and writes work again
// once there is space.
func TestDiskFull(t *testing.T) {
	fs := vfs.NewMem()
	disk := &badDisk{kind: errorfs.OpFilePreallocate, err: syscall.ENOSPC}
	s := newStore(t, Options{FS: disk.on(fs), SegmentSize: 64 << 10})
	setPatterns(t, s, 10, 5000)
	disk.bad.Store(true)
	var full error
	for i := 0; full == nil && i < 100; i++ { // write until the preallocated space is used up
		full = set(s, key(100+i), pattern(i, 5000))
	}
	require.ErrorIs(t, full, ErrNoSpace)
	requirePatterns(t, s, 10, 5000)
	require.NoError(t, remove(s, key(9)), "deletions give space back")
	require.NoError(t, s.Stats().ReadOnly)
	disk.bad.Store(false)
	require.NoError(t, set(s, key(3), []byte("again")))
	require.NoError(t, remove(s, key(4)))
	requireRecord(t, s, key(3), []byte("again"))
	requireMissing(t, s, key(4))
}

// lineCounter counts the lines that the index logs.
type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "index: ") {
		c.Add(1)
	}
	return len(b), nil
}

// Pebble retries a failed compaction of the index without a pause. These retries must not flood the
// log.
func TestUnreadableIndexTablesAreLoggedSparingly(t *testing.T) {
	var bad atomic.Bool
	var failures atomic.Int64
	var lines lineCounter
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if strings.HasSuffix(op.Path, ".sst") && op.Kind == errorfs.OpFileReadAt && bad.Load() {
			failures.Add(1)
			return syscall.EIO
		}
		return nil
	}))
	s := newStore(t, Options{FS: fs, Logger: slog.New(slog.NewTextHandler(&lines, nil))})
	bad.Store(true)
	defer bad.Store(false)
	for range 8 { // overlapping tables start a compaction
		require.NoError(t, set(s, key(1), []byte("value")))
		require.NoError(t, s.index.flush(t.Context()))
	}
	require.Eventually(t, func() bool { return failures.Load() > 500 }, time.Minute, time.Millisecond)
	require.Positive(t, lines.Load())
	require.Less(t, lines.Load(), int64(100))
}
