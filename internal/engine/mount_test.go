//go:build linux

package engine

import (
	"os"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// failingFile fails with the errors that are set.
type failingFile struct {
	vfs.File
	stat, read error
}

func (f failingFile) Stat() (vfs.FileInfo, error) { return nil, f.stat }

func (f failingFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.read != nil {
		return 0, f.read
	}
	return f.File.ReadAt(p, offset)
}

func TestDeadMount(t *testing.T) {
	s := openOnDisk(t, Options{})
	require.False(t, s.HasDeadMount(), "a store without segments")
	require.NoError(t, set(s, key(1), pattern(1, 20_000)))
	g := s.active
	require.NoError(t, os.Remove(g.path))
	require.False(t, s.HasDeadMount(), "a removed segment")

	file := g.file
	for _, cause := range []error{syscall.ENOTCONN, syscall.ESTALE, syscall.EIO} {
		g.file = failingFile{File: file, stat: cause, read: cause}
		require.True(t, s.HasDeadMount(), cause)
	}
	g.file = failingFile{File: file, stat: syscall.ENOENT, read: syscall.EIO}
	require.False(t, s.HasDeadMount(), "another error")
	g.file = failingFile{File: file, stat: syscall.ESTALE}
	require.Equal(t, !evictPage(file, 0), s.HasDeadMount(), "a segment that is still readable")
	g.file = file
}
