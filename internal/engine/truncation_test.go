package engine

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// rebuildCopy opens a copy of a store without its index.
func rebuildCopy(t *testing.T, fs vfs.FS, acceptLoss bool) (*DB, error) {
	opt := lossOptions(copyFiles(t, fs, "store"))
	opt.AcceptLoss = acceptLoss
	require.NoError(t, opt.FS.RemoveAll(filepath.Join("store", indexDir)))
	s, err := Open("store", opt)
	if err == nil {
		t.Cleanup(func() { require.NoError(t, s.Close()) })
	}
	return s, err
}

// A rebuild needs consent for exactly as long as a record refers to the lost part of a segment.
func TestTruncationIsRememberedWhileRecordsAreLost(t *testing.T) {
	longtest.Skip(t)
	for _, size := range []int64{0, 1000, 30_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			fs := threeSegments(t, false)
			cut(t, fs, filepath.Join("store", segmentFiles(t, fs)[1]), size)
			for i := range lossRecords {
				s := newStore(t, lossOptions(fs))
				if _, err := get(s, key(i)); err != nil {
					_, err := rebuildCopy(t, fs, false)
					require.ErrorIs(t, err, ErrLoss, "record %d is lost", i)
					require.NoError(t, set(s, key(i), lossContent(i)))
				}
				require.NoError(t, s.Close())
				if _, err := rebuildCopy(t, fs, false); err == nil {
					break
				}
			}
			s, err := rebuildCopy(t, fs, false)
			require.NoError(t, err)
			right, _, _ := survey(t, s)
			require.Equal(t, lossRecords, right)
		})
	}
}

// The first loss may have been repaired or accepted, which must not cover the unknown records.
func TestRebuildMakesAKnownLossANewOne(t *testing.T) {
	dir := t.TempDir()
	opt := Options{MinFree: 1, SegmentSize: 64 << 10, Logger: quiet, AcceptLoss: true}
	open := func() *DB {
		s, err := Open(dir, opt)
		require.NoError(t, err)
		return s
	}
	s := open()
	require.NoError(t, set(s, key(0), lossContent(0)))
	path := s.active.path
	require.NoError(t, s.Close())
	cut(t, vfs.Default, path, 0)
	first := open()
	require.NoError(t, first.Close())

	require.NoError(t, vfs.Default.RemoveAll(filepath.Join(dir, indexDir)))
	rebuilt := open()
	require.NoError(t, rebuilt.Close())
	require.True(t, rebuilt.LastLoss().After(first.LastLoss()))
	require.True(t, rebuilt.LastHole().After(first.LastHole()))
}
