package engine

import (
	"io"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fencedError is an error of Options.Fence. It matches ErrReadOnly, but blames no disk.
type fencedError struct{ error }

func (e fencedError) Unwrap() []error { return []error{e.error, ErrReadOnly} }

// checkFence makes the store read-only if Options.Fence fails.
func (s *DB) checkFence() error {
	if s.opt.Fence == nil {
		return nil
	}
	cause := s.opt.Fence()
	if cause == nil {
		return nil
	}
	var err error = fencedError{cause}
	s.failed.CompareAndSwap(nil, &err)
	return err
}

// fence returns an error if the directory must not be changed.
type fence func() error

func (f fence) do(change func() error) error {
	if err := f(); err != nil {
		return err
	}
	return change()
}

func (f fence) open(open func() (vfs.File, error)) (vfs.File, error) {
	if err := f(); err != nil {
		return nil, err
	}
	file, err := open()
	if err != nil {
		return nil, err
	}
	if conn, ok := file.(syscall.Conn); ok {
		return fencedSystemFile{fencedFile{file, f}, conn}, nil
	}
	return fencedFile{file, f}, nil
}

// fencedFS is a file system that checks a fence before each change that the engine makes.
type fencedFS struct {
	vfs.FS
	fence fence
}

func (f fencedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.fence.open(func() (vfs.File, error) { return f.FS.Create(name, category) })
}

func (f fencedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.fence.open(func() (vfs.File, error) { return f.FS.OpenReadWrite(name, category, opts...) })
}

func (f fencedFS) Link(oldname, newname string) error {
	return f.fence.do(func() error { return f.FS.Link(oldname, newname) })
}

func (f fencedFS) Rename(oldname, newname string) error {
	return f.fence.do(func() error { return f.FS.Rename(oldname, newname) })
}

func (f fencedFS) Remove(name string) error {
	return f.fence.do(func() error { return f.FS.Remove(name) })
}

func (f fencedFS) RemoveAll(name string) error {
	return f.fence.do(func() error { return f.FS.RemoveAll(name) })
}

func (f fencedFS) MkdirAll(dir string, perm os.FileMode) error {
	return f.fence.do(func() error { return f.FS.MkdirAll(dir, perm) })
}

func (f fencedFS) Lock(name string) (io.Closer, error) {
	if err := f.fence(); err != nil {
		return nil, err
	}
	return f.FS.Lock(name)
}

func (f fencedFS) Unwrap() vfs.FS { return f.FS }

type fencedFile struct {
	vfs.File
	fence fence
}

func (f fencedFile) Write(p []byte) (int, error) {
	if err := f.fence(); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f fencedFile) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.fence(); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, offset)
}

func (f fencedFile) Preallocate(offset, length int64) error {
	return f.fence.do(func() error { return f.File.Preallocate(offset, length) })
}

// SyncData checks the fence afterwards, so that a change is not acknowledged if the process was
// paused while it wrote the change.
func (f fencedFile) SyncData() error {
	if err := f.File.SyncData(); err != nil {
		return err
	}
	return f.fence()
}

// fencedSystemFile also offers the descriptor, through which writeParts writes.
type fencedSystemFile struct {
	fencedFile
	conn syscall.Conn
}

func (f fencedSystemFile) SyscallConn() (syscall.RawConn, error) {
	if err := f.fence(); err != nil {
		return nil, err
	}
	return f.conn.SyscallConn()
}
