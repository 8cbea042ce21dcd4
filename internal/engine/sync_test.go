package engine

import (
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// interruptedFS interrupts the first syncs of each file, as signals do.
type interruptedFS struct{ vfs.FS }

type interruptedFile struct {
	vfs.File
	left *int
}

func (f interruptedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	left := 3
	return interruptedFile{file, &left}, nil
}

func (f interruptedFile) SyncData() error {
	if *f.left > 0 {
		*f.left--
		return syscall.EINTR
	}
	return f.File.SyncData()
}

// A sync interrupted by a signal does not count as a disk failure.
func TestInterruptedSync(t *testing.T) {
	fs := vfs.NewMem()
	s := newStore(t, Options{FS: interruptedFS{fs}})
	require.NoError(t, set(s, key(1), []byte("stored")))
	require.NoError(t, s.index.flush(t.Context()))
	require.NoError(t, s.Stats().ReadOnly)
	requireRecord(t, s, key(1), []byte("stored"))
}
