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
