//go:build unix

package engine

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func openOnDisk(t *testing.T, opt Options) *DB {
	opt.MinFree = 1
	s, err := Open(t.TempDir(), opt)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func TestUnlinkedSegments(t *testing.T) {
	reopenings := 0
	s := openOnDisk(t, Options{OnDamage: func() { reopenings++ }})
	require.NoError(t, set(s, key(1), []byte("value")))
	require.Empty(t, s.Unlinked())
	files, err := filepath.Glob(filepath.Join(s.dir, "*"+segmentSuffix))
	require.NoError(t, err)
	require.Len(t, files, 1)
	file := files[0]

	require.NoError(t, os.Rename(file, file+".moved"))
	require.Equal(t, files, s.Unlinked())
	s.requestReopening()
	require.Zero(t, reopenings, "reopening would lose the segment")

	content, err := os.ReadFile(file + ".moved")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, content, 0o600))
	require.Equal(t, files, s.Unlinked(), "a copy gets no further writes")

	require.NoError(t, os.Rename(file+".moved", file))
	require.Empty(t, s.Unlinked())
	s.requestReopening()
	require.Equal(t, 1, reopenings)
}

func TestCompactedSegmentsAreNotUnlinked(t *testing.T) {
	longtest.Skip(t)
	s := openOnDisk(t, Options{SegmentSize: 64 << 10, Sync: SyncNone})
	done := make(chan struct{})
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer close(done)
	watcher.Go(func() {
		for {
			if paths := s.Unlinked(); len(paths) > 0 {
				t.Errorf("reported as unlinked: %v", paths)
				return
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	const writes = 20
	for i := range writes {
		require.NoError(t, set(s, key(1), pattern(i, 40<<10)))
	}
	require.NoError(t, s.Compact(t.Context()))
	require.Less(t, s.Stats().Segments, writes)
}
