package sendfile

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// epoch changes whenever a cached page of a watched file may have been replaced or overwritten.
type epoch struct {
	diskReads int64
	opens     uint64
}

func currentEpoch() (epoch, error) {
	var usage unix.Rusage
	err := unix.Getrusage(unix.RUSAGE_SELF, &usage)
	return epoch{diskReads: usage.Inblock, opens: watcher.count()}, err
}

// isCached reports whether the page cache has the entire range.
func isCached(fd uintptr, pos, n int64) bool {
	var stat unix.Cachestat_t
	page := int64(unix.Getpagesize())
	err := unix.Cachestat(uint(fd), &unix.CachestatRange{Off: uint64(pos), Len: uint64(n)}, &stat, 0)
	return err == nil && int64(stat.Cache) == (pos+n-1)/page-pos/page+1
}

// readCached fills p without waiting for a disk, or returns false.
func readCached(fd uintptr, p []byte, pos int64) bool {
	n, err := unix.Preadv2(int(fd), [][]byte{p}, pos, unix.RWF_NOWAIT)
	return err == nil && n == len(p)
}

// countsDiskReads is false if the kernel was built without the accounting of I/O.
var countsDiskReads = sync.OnceValue(func() bool {
	_, err := os.Stat("/proc/self/io")
	return err == nil
})

// Supports reports whether the kernel and the file system can check the conditions for a file.
func Supports(fd uintptr) bool {
	var fs unix.Statfs_t
	isKnownType := unix.Fstatfs(int(fd), &fs) == nil && (fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC)
	return isKnownType && countsDiskReads() && unix.Cachestat(uint(fd), &unix.CachestatRange{Len: 1}, new(unix.Cachestat_t), 0) == nil
}

// fileID identifies a file. A removed file's ID is reused only after inotify has reported the
// removal, which begins a new epoch.
type fileID struct{ device, inode uint64 }

func identify(fd uintptr) (fileID, error) {
	var stat unix.Stat_t
	err := unix.Fstat(int(fd), &stat)
	return fileID{stat.Dev, stat.Ino}, err
}

// openWatcher knows which files are open only in their owner's descriptor.
type openWatcher struct {
	mu      sync.Mutex
	inotify int    // negative while there is none, which makes every probe fail
	opens   uint64 // grows after each open or removal of a watched file
	// probes has the results since opens has last grown. Each is zero for a private file, and
	// otherwise the time of the failure.
	probes map[fileID]time.Time
	events [4096]byte
}

const (
	// probePause is how long a failed probe is not repeated.
	probePause = time.Second
	// maxProbes limits openWatcher.probes. It exceeds the usual limit of open files.
	maxProbes = 1 << 16
)

var watcher = &openWatcher{inotify: -1, probes: make(map[fileID]time.Time)}

// count returns w.opens. The kernel queues an event before the open returns.
func (w *openWatcher) count() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.inotify < 0 { // This is the first call, or the process has lacked descriptors so far.
		w.inotify, _ = unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
		clear(w.probes)
	}
	for {
		n, err := unix.Read(w.inotify, w.events[:])
		if errors.Is(err, unix.EAGAIN) {
			return w.opens
		}
		w.opens++
		clear(w.probes)
		if n < len(w.events)/2 { // The queue is empty now.
			return w.opens
		}
	}
}

// isPrivate reports whether fd is the file's only descriptor. The answer holds only if count
// returns the same number before and after the call.
func (w *openWatcher) isPrivate(fd uintptr, id fileID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	failed, isKnown := w.probes[id]
	if isKnown && (failed.IsZero() || time.Since(failed) < probePause) {
		return failed.IsZero()
	}
	if len(w.probes) >= maxProbes {
		clear(w.probes)
	}
	if !w.probe(fd) {
		w.probes[id] = time.Now()
		return false
	}
	w.probes[id] = time.Time{}
	return true
}

// probe watches a file until it is removed, and then tries a write lease, which Linux grants only
// if the file has no other descriptor or mapping. A lease that was kept would block other programs.
func (w *openWatcher) probe(fd uintptr) bool {
	if !Supports(fd) {
		return false
	}
	if _, err := unix.InotifyAddWatch(w.inotify, fmt.Sprint("/proc/self/fd/", fd), unix.IN_OPEN); err != nil {
		return false
	}
	if _, err := unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return false
	}
	_, err := unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_UNLCK)
	return err == nil
}
