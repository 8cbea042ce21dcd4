package engine

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// trim frees what is preallocated behind the end of a file.
func trim(f vfs.File) {
	if info, err := f.Stat(); err == nil && f.Fd() != vfs.InvalidFd {
		_ = unix.Ftruncate(int(f.Fd()), info.Size()) // otherwise the space is lost until the file is
	}
}
