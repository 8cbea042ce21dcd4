package engine

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Unused preallocated space is released when a segment is complete.
func TestCompleteSegmentsAreTrimmed(t *testing.T) {
	dir := t.TempDir()
	const segment, chunk = 1 << 20, 900 << 10
	s, err := Open(dir, Options{SegmentSize: segment, MinFree: 1, Logger: quiet})
	require.NoError(t, err)
	for n := range 10 { // one chunk and a few small records fill a segment
		require.NoError(t, set(s, key(2*n), make([]byte, chunk)))
		require.NoError(t, set(s, key(2*n+1), []byte("small")))
	}
	files, err := filepath.Glob(filepath.Join(dir, "*"+segmentSuffix))
	require.NoError(t, err)
	require.Len(t, files, 10)
	for _, file := range files[:9] {
		info, err := os.Stat(file)
		require.NoError(t, err)
		require.Less(t, info.Sys().(*syscall.Stat_t).Blocks*512, info.Size()+32<<10)
	}
	require.NoError(t, s.Close())
}
