package engine

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// indexFS is the file system that pebble uses. After a failed write, pebble would end the process
// or retry endlessly without a pause. Neither is necessary, since the index can be rebuilt from the
// segments. indexFS therefore handles write errors itself:
//
//   - On a full disk, a write uses the reserved space (diskReserve). If that is not enough, the
//     write waits for room, and the store refuses changes meanwhile.
//   - Pebble's compactions are an exception, so that they never block the store. A compaction waits
//     for room before it starts, and fails if the disk fills up later.
//   - After any other error, or if the store is closing and cannot wait, the index is detached from
//     the disk. The index files then stay unchanged, as after a crash, and pebble's further writes
//     are kept in memory. The store becomes read-only.
//
// Read errors are passed on to pebble unchanged.
type indexFS struct {
	vfs.FS
	log     *slog.Logger
	dir     string
	reserve *diskReserve
	// onDetach is called once, in its own goroutine, when the index is detached from the disk. It
	// is not called if the reason for detaching is ErrClosed.
	onDetach func(error)

	starting atomic.Bool // set during Open, when only a compaction may wait for disk space
	// opening is set during pebble.Open, which waits for the compactions that it starts. They must
	// therefore fail instead of waiting for disk space.
	opening atomic.Bool
	// noCompactions is set after damage or a fatal error in the index, to keep pebble from starting
	// further compactions.
	noCompactions atomic.Bool
	waiting       atomic.Int32
	delayed       atomic.Int32 // the number of compactions that are waiting for disk space
	// compactionAdmitted is set once the current compaction has found room to start. Pebble runs
	// one compaction at a time.
	compactionAdmitted atomic.Bool

	mu           sync.Mutex
	detachReason error
	detachedCh   chan struct{} // closed when the index is detached from the disk
	// ending is closed when the index shuts down. That wakes the compactions that are blocked in
	// this file system.
	ending chan struct{}
	memory map[string]*partialFile
	size   int64 // total size of the file data that is kept in memory, in bytes
}

// partialFile is a file that is partly or completely in memory.
type partialFile struct {
	path string // the path of the file's part on the disk
	disk int64  // the number of bytes at the start of the file that are on the disk
	tail []byte
}

func newIndexFS(fs vfs.FS, dir string, reserve *diskReserve, log *slog.Logger, onDetach func(error)) *indexFS {
	return &indexFS{
		FS: fs, log: log, dir: dir, reserve: reserve, onDetach: onDetach,
		detachedCh: make(chan struct{}), ending: make(chan struct{}), memory: make(map[string]*partialFile),
	}
}

// detach stops all writes to the disk. Only the reason from the first call is kept.
func (fsys *indexFS) detach(why error) {
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	if fsys.detachReason != nil {
		return
	}
	fsys.detachReason = why
	close(fsys.detachedCh)
	if !errors.Is(why, ErrClosed) {
		go fsys.onDetach(why)
	}
}

// detached returns why the index was detached from the disk, or nil if writes still reach the disk.
func (fsys *indexFS) detached() error {
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	return fsys.detachReason
}

// full reports whether a write to the index is waiting for disk space.
func (fsys *indexFS) full() bool { return fsys.waiting.Load() > 0 }

// inMemory returns the number of bytes that are kept in memory because they could not be written to
// the disk.
func (fsys *indexFS) inMemory() int64 {
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	return fsys.size
}

// end detaches the index from the disk and wakes all waiting operations, so that pebble can be
// closed.
func (fsys *indexFS) end(why error) {
	fsys.detach(why)
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	select {
	case <-fsys.ending:
	default:
		close(fsys.ending)
	}
}

// roomRetryInterval is how often a write to a full disk is retried.
const roomRetryInterval = 250 * time.Millisecond

// try runs a write operation, and retries it while the disk is full or the error is temporary. If
// the operation fails permanently, try detaches the index from the disk, so that further writes go
// to memory. It returns false if the index is detached, whether by this call or by another.
func (fsys *indexFS) try(do func() error) bool {
	if fsys.detached() != nil {
		return false
	}
	waits := false
	defer func() {
		if waits {
			fsys.waiting.Add(-1)
		}
	}()
	for {
		err := do()
		switch {
		case err == nil:
			return true
		case isNoSpace(err) && fsys.reserve.releaseFile():
			continue
		case !isTransient(err), fsys.starting.Load():
			fsys.detach(err)
			return false
		}
		if !waits {
			waits = true
			fsys.waiting.Add(1)
			fsys.log.Warn("the index is waiting for disk space; refusing changes meanwhile", "directory", fsys.dir, "error", err)
		}
		select {
		case <-fsys.detachedCh:
			return false
		case <-time.After(roomRetryInterval):
		}
	}
}

// isTransient reports whether an error may be temporary.
func isTransient(err error) bool {
	for _, e := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EAGAIN, syscall.EINTR} {
		if errors.Is(err, e) {
			return true
		}
	}
	return isNoSpace(err)
}

// once runs an operation without retrying it, and detaches the index from the disk if it fails. It
// is for operations such as a sync, whose failure leaves the data in an unknown state. It does
// nothing if the index is already detached.
func (fsys *indexFS) once(do func() error) {
	if fsys.detached() != nil {
		return
	}
	if err := do(); err != nil {
		fsys.detach(err)
	}
}

// toMemory redirects further writes of a file to memory.
func (fsys *indexFS) toMemory(name string, sizeOnDisk int64) *partialFile {
	r := &partialFile{path: name, disk: sizeOnDisk}
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	fsys.memory[name] = r
	return r
}

func (fsys *indexFS) find(name string) *partialFile {
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	return fsys.memory[name]
}

// compactionCategory is pebble's category for files of a compaction.
const compactionCategory vfs.DiskWriteCategory = "pebble-compaction"

var errNoCompactions = errors.New("index compaction has stopped, because the index is closed or will be rebuilt at the next start")

// Create creates a file on the disk, or in memory if the index is detached from the disk.
func (fsys *indexFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == compactionCategory && (fsys.noCompactions.Load() || fsys.detached() != nil) && !fsys.starting.Load() {
		// The index is damaged or detached from the disk, so block this compaction until the index
		// is closed. Letting the compaction write to memory could use unlimited memory, and
		// returning an error would make pebble retry immediately.
		<-fsys.ending
		return nil, errNoCompactions
	}
	compacts := category == compactionCategory
	// Wait only before the first table, because finished tables hold space that deletions need.
	if compacts && !fsys.compactionAdmitted.Load() {
		if err := fsys.awaitCompactionRoom(); err != nil {
			return nil, err
		}
		fsys.compactionAdmitted.Store(true)
	}
	f := &indexFile{fsys: fsys, name: name, compacts: compacts}
	if !fsys.try(func() (err error) { f.file, err = fsys.FS.Create(name, category); return err }) {
		f.rest = fsys.toMemory(name, 0)
	}
	return f, nil
}

// errNoIndexRoom aborts a compaction of the index when the disk is full. Pebble then retries the
// compaction.
var errNoIndexRoom = errors.New("no room to compact the index")

// hasCompactionRoom reports whether pebble may start a compaction of the index. The part of the
// disk reserve that is kept for memtable flushes and segment compaction does not count as room.
func (fsys *indexFS) hasCompactionRoom() bool {
	n, ok := fsys.reserve.available(reserveForTables)
	return !ok || n > 0
}

// awaitCompactionRoom waits until a compaction of the index may start. It fails if the index is
// closed first, or if it would have to wait while the index is being opened.
func (fsys *indexFS) awaitCompactionRoom() error {
	fsys.delayed.Add(1)
	defer fsys.delayed.Add(-1)
	for !fsys.hasCompactionRoom() {
		if fsys.opening.Load() {
			return errNoIndexRoom
		}
		select {
		case <-fsys.ending:
			return errNoCompactions
		case <-time.After(roomRetryInterval):
		}
	}
	return nil
}

// ReuseForWrite just calls Create. Pebble reuses only the files of its write-ahead log, and that
// log is disabled.
func (fsys *indexFS) ReuseForWrite(_, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fsys.Create(newname, category)
}

// OpenReadWrite is not used by pebble.
func (fsys *indexFS) OpenReadWrite(string, vfs.DiskWriteCategory, ...vfs.OpenOption) (vfs.File, error) {
	return nil, errors.ErrUnsupported
}

// Open opens a file, which may be on the disk, in memory, or partly in both.
func (fsys *indexFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	r := fsys.find(name)
	if r == nil {
		return fsys.FS.Open(name, opts...)
	}
	f := &indexFile{fsys: fsys, name: name, rest: r}
	if r.disk > 0 {
		var err error
		if f.file, err = fsys.FS.Open(r.path, opts...); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// OpenDir opens a directory. The Sync method of the result never fails.
func (fsys *indexFS) OpenDir(name string) (vfs.File, error) {
	f := &indexFile{fsys: fsys, name: name}
	if !fsys.try(func() (err error) { f.file, err = fsys.FS.OpenDir(name); return err }) {
		f.rest = &partialFile{path: name}
	}
	return f, nil
}

// Remove removes a file. It returns an error only if the file does not exist. It just logs other
// errors, because the next start removes leftover files.
func (fsys *indexFS) Remove(name string) error {
	fsys.mu.Lock()
	detached := fsys.detachReason != nil
	if r := fsys.memory[name]; r != nil {
		fsys.size -= int64(len(r.tail))
		delete(fsys.memory, name)
	}
	fsys.mu.Unlock()
	if detached {
		return nil // keep the file, because the index on disk is no longer updated and may still refer to it
	}
	if err := fsys.FS.Remove(name); err != nil {
		if isNotExist(err) {
			return err
		}
		fsys.log.Warn("cannot remove a file of the index", "file", name, "error", err)
	}
	return nil
}

// RemoveAll is the same as indexFS.Remove, so it does not remove the contents of a directory.
func (fsys *indexFS) RemoveAll(name string) error { return fsys.Remove(name) }

// Rename moves a file, on the disk or in memory.
func (fsys *indexFS) Rename(oldname, newname string) error {
	if fsys.find(oldname) == nil && fsys.try(func() error { return fsys.FS.Rename(oldname, newname) }) {
		return nil
	}
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	r := fsys.memory[oldname]
	if r == nil {
		info, err := fsys.FS.Stat(oldname)
		if err != nil {
			return err
		}
		r = &partialFile{path: oldname, disk: info.Size()}
	}
	delete(fsys.memory, oldname)
	fsys.memory[newname] = r
	return nil
}

// Link gives a file a second name.
func (fsys *indexFS) Link(oldname, newname string) error {
	if fsys.find(oldname) == nil && fsys.try(func() error { return fsys.FS.Link(oldname, newname) }) {
		return nil
	}
	return errors.ErrUnsupported
}

// MkdirAll creates the directory of the index.
func (fsys *indexFS) MkdirAll(dir string, perm os.FileMode) error {
	fsys.try(func() error { return fsys.FS.MkdirAll(dir, perm) })
	return nil
}

// Lock does nothing: the store's own lock covers the index.
func (fsys *indexFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// List returns the names of the files in a directory, including the files that are in memory.
func (fsys *indexFS) List(dir string) ([]string, error) {
	names, err := fsys.FS.List(dir)
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	if err != nil && fsys.detachReason == nil {
		return nil, err
	}
	have := make(map[string]bool, len(names))
	for _, n := range names {
		have[n] = true
	}
	for path := range fsys.memory {
		if base := filepath.Base(path); filepath.Dir(path) == filepath.Clean(dir) && !have[base] {
			names = append(names, base)
		}
	}
	return names, nil
}

// Stat describes a file, which may be on the disk or in memory.
func (fsys *indexFS) Stat(name string) (vfs.FileInfo, error) {
	if r := fsys.find(name); r != nil {
		return fsys.info(r), nil
	}
	return fsys.FS.Stat(name)
}

// Unwrap implements vfs.FS.
func (fsys *indexFS) Unwrap() vfs.FS { return fsys.FS }

func (fsys *indexFS) info(r *partialFile) vfs.FileInfo {
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	return partialFileInfo{name: filepath.Base(r.path), size: r.disk + int64(len(r.tail))}
}

type partialFileInfo struct {
	name string
	size int64
}

func (i partialFileInfo) Name() string           { return i.name }
func (i partialFileInfo) Size() int64            { return i.size }
func (i partialFileInfo) Mode() os.FileMode      { return 0o600 }
func (i partialFileInfo) ModTime() time.Time     { return time.Time{} }
func (i partialFileInfo) IsDir() bool            { return false }
func (i partialFileInfo) Sys() any               { return nil }
func (i partialFileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
