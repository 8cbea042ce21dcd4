package engine

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// sectorFS fails the reads that its function selects.
type sectorFS struct {
	vfs.FS
	fails atomic.Pointer[func(path string, from, to int64) bool]
}

type sectorFile struct {
	vfs.File
	fs   *sectorFS
	path string
}

func (fs *sectorFS) fail(f func(path string, from, to int64) bool) { fs.fails.Store(&f) }

func (fs *sectorFS) failAt(file string, at int64) {
	fs.fail(func(path string, from, to int64) bool { return strings.HasSuffix(path, file) && from <= at && at < to })
}

func (fs *sectorFS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(path, opts...)
	return sectorFile{f, fs, path}, err
}

func (fs *sectorFS) OpenReadWrite(path string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(path, c, opts...)
	return sectorFile{f, fs, path}, err
}

func (f sectorFile) ReadAt(p []byte, at int64) (int, error) {
	if fails := f.fs.fails.Load(); fails != nil && (*fails)(f.path, at, at+int64(len(p))) {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(p, at)
}

// newSectorStore returns a reopened store with n records.
func newSectorStore(t *testing.T, n, size int, opt Options) (*DB, *sectorFS) {
	fs := &sectorFS{FS: newMemFS()}
	opt.FS, opt.SegmentSize = fs, 64<<10
	s := newStore(t, opt)
	setPatterns(t, s, n, size)
	require.NoError(t, s.Close())
	return newStore(t, opt), fs
}

func TestBadSectorCostsOnlyItsBytes(t *testing.T) {
	canSalvage := true
	s, fs := newSectorStore(t, 2, 20_000, Options{CanSalvage: func(uint64) bool { return canSalvage }})
	fs.failAt(segmentSuffix, badBlock)
	snap, err := s.Get(t.Context(), key(0))
	require.NoError(t, err)
	defer snap.Close()
	got, want := make([]byte, 20_000), pattern(0, 20_000)
	require.ErrorIs(t, snap.ReadAt(got, 0), ErrCorrupt)
	require.NoError(t, snap.Read(got, 0, true))
	_, start := snap.Position()
	clear(want[badBlock-start:][:badBlock])
	require.Equal(t, want, got)
	canSalvage = false
	require.ErrorIs(t, snap.Read(got, 0, true), ErrCorrupt)
	fs.fails.Store(nil)
	requirePatterns(t, s, 2, 20_000)
}

func TestOutageOfAnyLengthIsNoBadSector(t *testing.T) {
	s, fs := newSectorStore(t, 9, 20_000, Options{})
	requirePatterns(t, s, 9, 20_000)
	for length := range int64(30) {
		var reads atomic.Int64
		fs.fail(func(string, int64, int64) bool { return reads.Add(1) <= length })
		_, err := get(s, key(0))
		require.NotErrorIs(t, err, ErrCorrupt, length)
	}
	fs.fails.Store(nil)
}

// btrfs serves a tiny file from its cached metadata, even if the disk is gone.
func TestTinySegmentProvesNothing(t *testing.T) {
	s, fs := newSectorStore(t, 1, 10, Options{})
	require.NoError(t, set(s, key(1), pattern(1, 100_000)))
	require.NoError(t, s.Close())
	s = newStore(t, Options{FS: fs})
	large := segmentFiles(t, fs)[1]
	fs.fail(func(path string, _, _ int64) bool { return strings.HasSuffix(path, large) })
	_, err := get(s, key(1))
	require.ErrorIs(t, err, syscall.EIO)
	require.NotErrorIs(t, err, ErrCorrupt)
}

func TestSlowBadSectorIsLeftAloneForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, fs := newSectorStore(t, 2, 20_000, Options{})
		fs.fail(func(path string, from, _ int64) bool {
			isBad := strings.HasSuffix(path, segmentSuffix) && from == 0
			if isBad {
				time.Sleep(7 * time.Second)
			}
			return isBad
		})
		for range 2 {
			_, err := get(s, key(0))
			require.ErrorIs(t, err, ErrCorrupt)
			fs.fails.Store(nil)
		}
		time.Sleep(slowFailurePause + time.Second)
		requirePatterns(t, s, 2, 20_000)
	})
}

func TestCompactionSkipsUnreadableSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, fs := newSectorStore(t, 30, 20_000, Options{})
		first := segmentFiles(t, fs)[0]
		fs.failAt(first, 0)
		for i := range 30 {
			require.NoError(t, remove(s, key(i)))
		}
		require.ErrorIs(t, s.Compact(t.Context()), ErrCorrupt)
		require.Equal(t, []string{"store/" + first}, s.DamagedFiles())
		require.Less(t, s.Stats().FileBytes, int64(100_000))
		require.NoError(t, s.Close())

		// The tombstones of the hidden records have survived.
		fs.fails.Store(nil)
		require.NoError(t, fs.RemoveAll("store/"+indexDir))
		require.Zero(t, newStore(t, Options{FS: fs}).Stats().Records)
	})
}

func TestCompactionResumesOnceDamageIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported []Key
		s, fs := newSectorStore(t, 6, 20_000, Options{OnCorrupt: func(k Key) { reported = append(reported, k) }})
		first := segmentFiles(t, fs)[0]
		fs.failAt(first, badBlock)
		require.NoError(t, set(s, key(1), pattern(1, 20_000)))
		require.ErrorIs(t, s.Compact(t.Context()), ErrCorrupt)
		require.Equal(t, []Key{key(0)}, reported)
		require.NoError(t, set(s, key(0), pattern(0, 20_000)))
		require.NoError(t, s.Compact(t.Context()))
		require.Empty(t, s.DamagedFiles())
		require.NotContains(t, segmentFiles(t, fs), first)
		requirePatterns(t, s, 6, 20_000)
	})
}

func TestUnreadableIndexIsRebuiltOrKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reopen := make(chan struct{})
		s, fs := newSectorStore(t, 500, 10, Options{OnDamage: func() { close(reopen) }})
		fs.fail(func(path string, _, _ int64) bool { return strings.HasSuffix(path, ".sst") })
		_, err := get(s, key(128))
		require.ErrorIs(t, err, syscall.EIO)
		require.NotErrorIs(t, err, ErrCorrupt)
		<-reopen
		require.NoError(t, s.Close())

		fs.failAt(segmentFiles(t, fs)[0], 0) // The rebuild fails.
		s = newStore(t, Options{FS: fs})
		requireRecord(t, s, key(1), pattern(1, 10))
		require.NoError(t, set(s, key(500), pattern(500, 10)))
		require.NoError(t, s.Close())

		fs.fails.Store(nil)
		s = newStore(t, Options{FS: fs})
		require.False(t, s.exists(damagedMark))
		requirePatterns(t, s, 501, 10)
	})
}
