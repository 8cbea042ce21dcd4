package engine

import (
	"slices"
	"syscall"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// readCached fills b from the page cache without blocking, and reports whether the entire range was
// cached.
func readCached(f vfs.File, b []byte, pos int64) bool {
	if f.Fd() == vfs.InvalidFd {
		return false
	}
	n, err := unix.Preadv2(int(f.Fd()), [][]byte{b}, pos, unix.RWF_NOWAIT)
	return err == nil && n == len(b)
}

// dropCached takes a synced range of a file out of the page cache, if it can.
func dropCached(f vfs.File, pos, n int64) {
	advise(f, func(fd uintptr) { _ = unix.Fadvise(int(fd), pos, n, unix.FADV_DONTNEED) })
}

// startWriteback lets the disk begin to write a range of a file. Unlike vfs.File.SyncTo, it must
// not wait, because a call that waits takes the report of a failed write away from the next sync.
func startWriteback(f vfs.File, pos, n int64) {
	advise(f, func(fd uintptr) { _ = unix.SyncFileRange(int(fd), pos, n, unix.SYNC_FILE_RANGE_WRITE) })
}

// advise makes an optional system call, if f is a real file.
func advise(f vfs.File, call func(fd uintptr)) {
	if file, ok := f.(syscall.Conn); ok {
		if conn, err := file.SyscallConn(); err == nil {
			_ = conn.Control(call)
		}
	}
}

// maxFolio is the largest unit in which Linux caches a file. It evicts only whole units.
const maxFolio = 2 << 20

// evictPage takes the page at pos out of the page cache. It returns false if the page is known to
// have stayed there.
func evictPage(f vfs.File, pos int64) bool {
	if f.Fd() == vfs.InvalidFd {
		return true
	}
	_ = unix.Fadvise(int(f.Fd()), pos-pos%maxFolio, maxFolio, unix.FADV_DONTNEED)
	isCached, err := hasCachedPage(f, pos, 1)
	return err != nil || !isCached
}

// mayBeCached returns false if no part of a range of a file is in the page cache.
func mayBeCached(f vfs.File, pos, n int64) bool {
	isCached, err := hasCachedPage(f, pos, n)
	return err != nil || isCached
}

func hasCachedPage(f vfs.File, pos, n int64) (bool, error) {
	pageSize := int64(unix.Getpagesize())
	skip := pos % pageSize
	pages, err := unix.Mmap(int(f.Fd()), pos-skip, int(skip+n), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false, err
	}
	defer func() { _ = unix.Munmap(pages) }()
	states := make([]byte, (skip+n+pageSize-1)/pageSize)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&pages[0])), uintptr(len(pages)), uintptr(unsafe.Pointer(&states[0])))
	if errno != 0 {
		return false, errno
	}
	return slices.ContainsFunc(states, func(state byte) bool { return state&1 != 0 }), nil
}
