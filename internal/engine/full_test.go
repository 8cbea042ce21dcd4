package engine

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// blockedFlush is how long Close waits for the index in tests whose disk may never accept it. If
// the time is too short for a healthy disk, the next start completes the index.
const blockedFlush = 300 * time.Millisecond

// fullStore returns a store on a completely full disk.
func fullStore(t *testing.T) (*DB, *faultFS, Options) {
	t.Helper()
	fs := newFaultFS(newMemFS(), 1)
	opt := Options{FS: fs, SegmentSize: 64 << 10, MinFree: 512 << 10, Logger: quiet, closeFlushTimeout: blockedFlush}
	s := newStore(t, opt)
	s.diskReserve.refill(t.Context())
	setPatterns(t, s, 100, 3000)
	require.Zero(t, s.diskReserve.missing())
	fs.free(0)
	fs.set(fault{full: true, err: syscall.ENOSPC, short: true}, 0)
	var err error
	for i := 0; err == nil && i < 100; i++ { // write until the preallocated space is used up
		err = set(s, key(1000+i), pattern(i, 3000))
	}
	require.ErrorIs(t, err, ErrNoSpace)
	require.Zero(t, s.diskReserve.missing(), "ordinary writes do not use the reserve")
	return s, fs, opt
}

// On a completely full disk, reads, deletions, and restarts work. Deletions free space, after which
// writes work again.
func TestFullToTheLastByte(t *testing.T) {
	s, fs, opt := fullStore(t)
	within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
	s = newStore(t, opt)
	requirePatterns(t, s, 100, 3000)
	require.ErrorIs(t, set(s, key(1), pattern(1, 70_000)), ErrNoSpace)
	for i := range 90 {
		within(t, 10*time.Second, "a deletion", func() { require.NoError(t, remove(s, key(i))) })
	}
	within(t, 10*time.Second, "compaction", func() {
		require.NoError(t, s.compactSegments(context.Background(), compactBelow, 0))
	})
	s.diskReserve.refill(t.Context())
	require.Zero(t, s.diskReserve.missing(), "set aside again")
	require.NoError(t, set(s, key(1), pattern(1, 3000)))
	require.NoError(t, s.Stats().ReadOnly)
	within(t, 10*time.Second, "stopping", func() { _ = s.Close() })

	fs.set(fault{}, 0)
	s = newStore(t, opt)
	for i := range 100 {
		switch {
		case i == 1 || i >= 90:
			requireRecord(t, s, key(i), pattern(i, 3000))
		default:
			requireMissing(t, s, key(i))
		}
	}
}

// The disk is full, and other programs have taken the space that the store had reserved. Nothing
// must hang or panic, and no data must be lost.
func TestFullDiskWithoutReserve(t *testing.T) {
	s, fs, opt := fullStore(t)
	for s.diskReserve.releaseFile() {
	}
	fs.free(0)
	var err error
	within(t, 10*time.Second, "a deletion", func() { _ = remove(s, key(1)) })
	ctx, cancel := context.WithTimeout(context.Background(), time.Second/4)
	defer cancel()
	within(t, 10*time.Second, "compaction", func() { _ = s.Compact(ctx) })
	requireNoSpin(t)
	for i := 2; i < 100; i++ {
		requireRecord(t, s, key(i), pattern(i, 3000))
	}
	within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
	within(t, 10*time.Second, "starting", func() { s, err = Open("store", opt) })
	require.NoError(t, err)
	for i := 2; i < 100; i++ {
		requireRecord(t, s, key(i), pattern(i, 3000))
	}
	within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
	fs.set(fault{}, 0)
	fs.free(1 << 30)
	s = newStore(t, opt)
	for i := 2; i < 100; i++ {
		requireRecord(t, s, key(i), pattern(i, 3000))
	}
	require.NoError(t, set(s, key(1), []byte("again")))
}

// Pebble starts any pending compaction while the store opens. If that compaction made the store
// read-only, no deletion could free space on the full disk.
func TestIndexCompactionThatFillsTheDiskAtStartupOnlyFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newFaultFS(newMemFS(), 1)
		require.NoError(t, fs.MkdirAll("store", 0o700))
		fs.set(fault{full: true, err: syscall.ENOSPC}, 0)
		fs.free(1000)
		fsys := newIndexFS(fs, "store", newDiskReserve(fs, "store", 0, quiet), quiet, func(error) {})
		fsys.starting.Store(true)
		table, err := fsys.Create("store/000001.sst", compactionCategory)
		require.NoError(t, err)
		_, err = table.Write(make([]byte, 1<<20))
		require.NoError(t, fsys.detached())
		require.ErrorIs(t, err, errNoIndexRoom)
	})
}

// If a compaction waited between two of its tables, it would keep the space that deletions need, so
// the disk could never be emptied.
func TestStartedIndexCompactionDoesNotWaitForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newFaultFS(newMemFS(), 1)
		require.NoError(t, fs.MkdirAll("store", 0o700))
		fsys := newIndexFS(fs, "store", newDiskReserve(fs, "store", 512<<10, quiet), quiet, func(error) {})
		defer fsys.end(ErrClosed)
		_, err := fsys.Create("store/000001.sst", compactionCategory)
		require.NoError(t, err)

		fs.free(fsys.reserve.fileSize)
		require.False(t, fsys.hasCompactionRoom())
		within(t, time.Minute, "creating the second table", func() {
			_, err = fsys.Create("store/000002.sst", compactionCategory)
		})
		require.NoError(t, err)
	})
}

// Once a full disk has space again, the store recovers without a restart, even if the index was
// blocked.
func TestIndexWaitsForRoom(t *testing.T) {
	fs := newFaultFS(newMemFS(), 1)
	s := newStore(t, Options{FS: fs, SegmentSize: 64 << 10, Logger: quiet})
	require.NoError(t, set(s, key(1), []byte("before")))
	fs.set(fault{match: inIndex, ops: "create write", err: syscall.ENOSPC}, 0)
	flushed := make(chan error, 1)
	go func() { flushed <- s.index.flush(context.Background()) }()
	require.Eventually(t, s.index.fsys.full, 10*time.Second, time.Millisecond)
	require.ErrorIs(t, set(s, key(2), []byte("refused")), ErrNoSpace)
	require.NoError(t, remove(s, key(1)))
	requireMissing(t, s, key(1))
	fs.set(fault{}, 0)
	select {
	case err := <-flushed:
		require.NoError(t, err)
	case <-time.After(10 * time.Second):
		require.Fail(t, "the index still waits")
	}
	require.NoError(t, set(s, key(2), []byte("after")))
	require.NoError(t, s.Stats().ReadOnly)
}

// storeWithBlockedCompaction returns a store whose index compaction waits for disk space. It must
// be called in a synctest bubble.
func storeWithBlockedCompaction(t *testing.T) (*DB, Options) {
	fs := newFaultFS(newMemFS(), 1)
	fs.set(fault{full: true, err: syscall.ENOSPC}, 0)
	opt := Options{FS: fs, SegmentSize: 1 << 20, MinFree: 512 << 10, Logger: quiet}
	s := newStore(t, opt)
	s.index.fsys.compactionAdmitted.Store(true) // as after an earlier compaction
	for i := 0; s.index.fsys.delayed.Load() == 0; i++ {
		require.Less(t, i, 100, "no index compaction has started")
		fs.free(1 << 30)
		require.NoError(t, set(s, key(1), pattern(i, 10)))
		for s.diskReserve.releaseFile() {
		}
		fs.free(s.diskReserve.fileSize) // enough for a flush of the index, but not for a compaction
		require.NoError(t, s.index.flush(t.Context()))
		synctest.Wait()
	}
	return s, opt
}

// Pebble's Open waits for the compactions that it has started. If one of them waited for disk
// space, the store would never open, and so nothing could free that space.
func TestStartDoesNotWaitForBlockedIndexCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, opt := storeWithBlockedCompaction(t)
		require.NoError(t, set(s, key(2), pattern(2, 10)))
		require.NoError(t, s.Close())
		within(t, time.Minute, "starting", func() { s = newStore(t, opt) })
		requireRecord(t, s, key(2), pattern(2, 10))
		synctest.Wait() // This returns only if pebble does not keep retrying the compaction.
	})
}

// A change does not wait for an index compaction that is itself waiting for disk space. Otherwise a
// remote client would report a timeout instead of the full disk. The test's clock is simulated.
func TestChangeDoesNotWaitForBlockedIndexCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := storeWithBlockedCompaction(t)
		began := time.Now()
		require.ErrorIs(t, setFreeing(s, key(2), pattern(2, maxReserveWrite)), ErrNoSpace)
		require.Less(t, time.Since(began), roomRetryInterval)
	})
}

// If the file system has no free inodes, the store does not panic, and reads, deletions, and
// restarts still work.
func TestNoInodes(t *testing.T) {
	t.Parallel()
	fs := newFaultFS(newMemFS(), 1)
	opt := Options{FS: fs, SegmentSize: 64 << 10, Logger: quiet}
	s := newStore(t, opt)
	setPatterns(t, s, 20, 3000)
	fs.set(fault{ops: "create", err: syscall.ENOSPC}, 0)
	var err error
	for i := 0; err == nil && i < 100; i++ {
		err = set(s, key(1000+i), pattern(i, 3000))
	}
	require.ErrorIs(t, err, ErrNoSpace)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second/4)
	defer cancel()
	_ = s.index.flush(ctx)
	require.NoError(t, remove(s, key(19)))
	requirePatterns(t, s, 19, 3000)
	within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
	within(t, 10*time.Second, "starting", func() { s, err = Open("store", opt) })
	require.NoError(t, err)
	requirePatterns(t, s, 19, 3000)
	requireMissing(t, s, key(19))
	within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
}

// Pebble normally exits the process after a failed write of its MANIFEST file, and retries a failed
// write of a table forever. In both cases, the store must become read-only instead.
func TestIndexCannotBeWritten(t *testing.T) {
	racetest.SkipSequential(t)
	for _, f := range []fault{
		{name: "manifest created", match: isManifest, ops: "create", err: syscall.EIO},
		{name: "manifest written", match: isManifest, ops: "write", err: syscall.EIO, short: true},
		{name: "manifest synced", match: isManifest, ops: "sync", err: syscall.EIO},
		{name: "table created", match: isTable, ops: "create", err: syscall.EIO},
		{name: "table written", match: isTable, ops: "write", err: syscall.EIO, short: true},
		{name: "table synced", match: isTable, ops: "sync", err: syscall.EIO},
	} {
		t.Run(f.name, func(t *testing.T) {
			fs := newFaultFS(newMemFS(), 1)
			opt := Options{FS: fs, SegmentSize: 64 << 10, MinFree: 1, Logger: quiet}
			s := newStore(t, opt)
			fs.set(f, 0)
			for i := 0; s.failure() == nil && i < 50; i++ {
				_ = set(s, key(i), pattern(i, 3000))
				ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
				_ = s.index.flush(ctx)
				cancel()
				if f.name == "manifest created" {
					break // Pebble creates this file only at startup
				}
			}
			if f.name != "manifest created" {
				require.Eventually(t, func() bool { return s.failure() != nil }, 10*time.Second, time.Millisecond)
				require.ErrorIs(t, set(s, key(1), []byte("refused")), ErrReadOnly)
			}
			requireRecord(t, s, key(0), pattern(0, 3000))
			requireNoSpin(t)
			within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
			var err error
			within(t, 10*time.Second, "starting", func() { s, err = Open("store", opt) })
			require.NoError(t, err, "on a disk that still fails")
			requireRecord(t, s, key(0), pattern(0, 3000))
			within(t, 10*time.Second, "stopping", func() { _ = s.Close() })
			fs.set(fault{}, 0)
			s = newStore(t, opt)
			requireRecord(t, s, key(0), pattern(0, 3000))
			require.NoError(t, set(s, key(1), []byte("again")))
		})
	}
}

// setFreeing is like set(), but marks the write as part of an operation whose purpose is to release
// disk space.
func setFreeing(s *DB, k Key, data []byte) error {
	return update(s, k, func(*Snapshot) *Change {
		return &Change{Data: [][]byte{data}, Size: uint64(len(data)), UseReserve: true}
	})
}

// On a full disk, a write may use a part of the reserved disk space if it belongs to an operation
// that releases space. The rest of the reserved space is kept for deletions and compaction, which
// make room for more such writes.
func TestReserveServesWritesThatFreeSpace(t *testing.T) {
	racetest.SkipSequential(t)
	s, _, opt := fullStore(t)
	require.ErrorIs(t, set(s, key(1), pattern(1, 3000)), ErrNoSpace)
	require.ErrorIs(t, setFreeing(s, key(1), pattern(1, maxReserveWrite+1)), ErrNoSpace, "a write of this size cannot use the reserve")
	require.Zero(t, s.diskReserve.missing())
	for i := range 1000 { // overwrites need no additional space after compaction
		require.NoError(t, setFreeing(s, key(2000), pattern(i, 3000)))
	}
	written := 0
	var err error
	for ; err == nil && written < 1000; written++ {
		err = setFreeing(s, key(2000+written), pattern(written, 3000))
		require.ErrorIs(t, set(s, key(2), pattern(2, 3000)), ErrNoSpace, "ordinary writes cannot use the rest of the reserve")
	}
	require.ErrorIs(t, err, ErrNoSpace, "writes that free space cannot use the entire reserve")
	require.NoError(t, s.Stats().ReadOnly, "a full disk is not treated as damaged")
	require.Greater(t, written, 20)
	requireRecord(t, s, key(2000+written-2), pattern(written-2, 3000))

	for i := range 90 {
		require.NoError(t, remove(s, key(i)))
	}
	require.NoError(t, s.Compact(context.Background()))
	require.Zero(t, s.diskReserve.missing(), "set aside again")
	require.NoError(t, setFreeing(s, key(1), pattern(1, 3000)))
	require.NoError(t, s.Close())
	s = newStore(t, opt)
	requireRecord(t, s, key(1), pattern(1, 3000))
	requireRecord(t, s, key(95), pattern(95, 3000))
}

// A disk that is repeatedly filled and emptied can store the same amount each time, even if a tenth
// of the data is never deleted.
func TestFullDiskIsEmptiedAndFilledAgain(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	fs := newFaultFS(newMemFS(), 1)
	fs.set(fault{full: true, err: syscall.ENOSPC, short: true}, 0)
	fs.free(8 << 20)
	opt := Options{FS: fs, SegmentSize: 512 << 10, MinFree: 512 << 10, Logger: quiet}
	s := newStore(t, opt)
	s.diskReserve.refill(t.Context())
	first := 0
	for round := range 6 {
		n := 0
		for ; set(s, key(n), pattern(n+round, 30_000)) == nil; n++ {
			require.Less(t, n, 1000)
		}
		if round == 0 {
			first = n
		}
		require.Greater(t, n*10, first*8, "round %d", round)
		if round%2 == 1 {
			require.NoError(t, s.Close())
			s = newStore(t, opt)
		}
		for i := range n {
			if i%10 > 0 {
				require.NoError(t, remove(s, key(i)))
			}
		}
		require.NoError(t, s.Compact(context.Background()))
		for i := 0; i < n; i += 10 {
			requireRecord(t, s, key(i), pattern(i+round, 30_000))
		}
	}
}
