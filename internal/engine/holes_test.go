package engine

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHoleIsFoundOnce(t *testing.T) {
	const records = 3
	for first := range records {
		dir := t.TempDir()
		rebuild := func() *DB {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, indexDir)))
			s, err := Open(dir, Options{MinFree: 1, Logger: quiet})
			require.NoError(t, err)
			return s
		}
		s := rebuild()
		for i := range records {
			require.NoError(t, set(s, key(i), pattern(i, 1000)))
		}
		path := s.active.path
		require.NoError(t, s.Close())
		require.NoError(t, rebuild().Close())
		require.Zero(t, HoleTime(dir))

		log, err := os.ReadFile(path)
		require.NoError(t, err)
		at := bytes.Index(log, pattern(first, 1000))
		clear(log[at:min(at+1500, len(log))])
		require.NoError(t, os.WriteFile(path, log, 0o600))

		obstacle := filepath.Join(dir, holesFile+".new")
		if first == 0 {
			require.NoError(t, os.MkdirAll(filepath.Join(obstacle, "file"), 0o700))
			s = rebuild()
			require.NotZero(t, s.LastHole(), "a hole that cannot be recorded")
			_ = s.Close()
			require.NoDirExists(t, filepath.Join(dir, indexDir))
			require.NoError(t, os.RemoveAll(obstacle))
		}
		require.NoError(t, rebuild().Close())
		found := HoleTime(dir)
		require.NotZero(t, found, first)

		require.NoError(t, os.Chtimes(filepath.Join(dir, holesFile), found, found.Add(time.Hour)))
		require.NoError(t, rebuild().Close())
		require.Equal(t, found, HoleTime(dir), first)
	}
}

// storeWithCompactedSegment returns the options of a closed store, and the path of its first
// segment. The second segment was compacted, so the sequence numbers have a harmless gap.
func storeWithCompactedSegment(t *testing.T, dir string) (opt Options, first string) {
	opt = Options{MinFree: 1, SegmentSize: 64 << 10, Logger: quiet}
	s, err := Open(dir, opt)
	require.NoError(t, err)
	for i, k := range []Key{key(0), key(1), key(1)} { // Each write starts a segment.
		require.NoError(t, set(s, k, pattern(i, 40<<10)))
	}
	require.NoError(t, s.flush(t.Context()))
	require.NoError(t, s.retire(s.segments[2]))
	first = s.segments[1].path
	require.NoError(t, s.Close())
	return opt, first
}

func TestRebuildFindsAHoleBeforeACompactedSegment(t *testing.T) {
	dir := t.TempDir()
	opt, path := storeWithCompactedSegment(t, dir)
	log, err := os.ReadFile(path)
	require.NoError(t, err)
	clear(log)
	require.NoError(t, os.WriteFile(path, log, 0o600))
	require.NoError(t, os.RemoveAll(filepath.Join(dir, indexDir)))

	replica := opt
	replica.NoGaps = true
	_, err = Open(dir, replica)
	require.ErrorIs(t, err, ErrLoss)

	s, err := Open(dir, opt)
	require.NoError(t, err)
	require.NoError(t, s.Close())
	require.NotZero(t, HoleTime(dir))
}

func TestTornWriteBeforeACompactedSegmentIsNotAHole(t *testing.T) {
	dir := t.TempDir()
	opt, path := storeWithCompactedSegment(t, dir)
	log, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, append(log, log[:500]...), 0o600))
	for range 2 { // The first start has the index, and rewrites the list of segments.
		s, err := Open(dir, opt)
		require.NoError(t, err)
		require.NoError(t, s.Close())
		require.NoError(t, os.RemoveAll(filepath.Join(dir, indexDir)))
	}
	require.Zero(t, HoleTime(dir))
}
