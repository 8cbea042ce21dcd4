package engine

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// A repair is recorded with the time of its loss, so another time would be another loss.
func TestLossKeepsItsTimeInACopy(t *testing.T) {
	dir := t.TempDir()
	reopen := func(dir string) time.Time {
		s, err := Open(dir, Options{MinFree: 1, SegmentSize: 64 << 10, Logger: quiet})
		require.NoError(t, err)
		for i := range 3 {
			require.NoError(t, set(s, key(int(s.seq)), pattern(i, 40_000)))
		}
		require.NoError(t, s.Close())
		require.True(t, s.LastLoss().Equal(LossTime(dir)))
		return s.LastLoss()
	}
	loseSegment := func() (name string) {
		paths, err := filepath.Glob(filepath.Join(dir, "*"+segmentSuffix))
		require.NoError(t, err)
		require.NoError(t, os.Remove(paths[0]))
		return filepath.Base(paths[0])
	}
	requireTimeOfCopy := func(want time.Time) {
		t.Helper()
		copied := t.TempDir()
		require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
		require.WithinDuration(t, want, reopen(copied), 0)
	}
	require.Zero(t, reopen(dir))

	// Earlier versions had the time only in the file's attributes.
	earlier := time.Unix(1_700_000_000, 123_000)
	path := filepath.Join(dir, lossFile)
	filetest.Write(t, path, loseSegment()+"\n")
	require.NoError(t, os.Chtimes(path, earlier, earlier))
	require.WithinDuration(t, earlier, reopen(dir), 0)
	requireTimeOfCopy(earlier)

	loseSegment()
	later := reopen(dir)
	require.True(t, later.After(earlier))
	requireTimeOfCopy(later)
}
