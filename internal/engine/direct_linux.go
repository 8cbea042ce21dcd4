package engine

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// directAlignment is the alignment of the buffer, the offset, and the length of a direct read.
const directAlignment = 4096

// readDirect is like readFull, but bypasses the page cache. It fails with errors.ErrUnsupported if
// that is impossible, and with EIO for any failure of the disk.
func readDirect(g *segment, b []byte, pos uint64) error {
	if g.file.Fd() == vfs.InvalidFd {
		return errors.ErrUnsupported
	}
	// The segment's own path may lead to another file by now.
	fd, err := unix.Open(fmt.Sprint("/proc/self/fd/", g.file.Fd()), unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
	if err != nil {
		return errors.ErrUnsupported
	}
	defer unix.Close(fd) //nolint:errcheck // The file was only read.

	skip := int(pos % directAlignment)
	pages := alignedBuffer(skip + len(b))
	n, err := unix.Pread(fd, pages, int64(pos)-int64(skip))
	switch {
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.EINTR), errors.Is(err, unix.ENOMEM):
		return errors.ErrUnsupported
	case err != nil || n < skip+len(b):
		return unix.EIO // A direct read reports a bad sector with various errors, such as ENODATA.
	}
	copy(b, pages[skip:])
	return nil
}

// alignedBuffer returns a buffer of at least n bytes that suits a direct read.
func alignedBuffer(n int) []byte {
	size := (n + directAlignment - 1) / directAlignment * directAlignment
	b := make([]byte, size+directAlignment)
	padding := -uintptr(unsafe.Pointer(&b[0])) % directAlignment
	b = b[padding:][:size]
	// If a page of the buffer was never written, btrfs silently reads from the page cache.
	for i := 0; i < size; i += directAlignment {
		b[i] = 1
	}
	return b
}
