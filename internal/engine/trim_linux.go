package engine

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// trim frees the space that was preallocated past the end of a file.
func trim(f vfs.File) {
	if info, err := f.Stat(); err == nil && f.Fd() != vfs.InvalidFd {
		_ = unix.Ftruncate(int(f.Fd()), info.Size()) // on failure, the space is wasted until the file is removed
	}
}
