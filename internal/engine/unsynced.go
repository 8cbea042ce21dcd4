package engine

import (
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
)

// systemFS omits syncs if a test has disabled them.
func systemFS() vfs.FS {
	if fsync.Skipped() {
		return unsyncedFS{vfs.Default}
	}
	return vfs.Default
}

// unsyncedFS is a file system whose files ignore syncs. Tests use it to save time; see package
// fsync.
type unsyncedFS struct{ vfs.FS }

func (u unsyncedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return withoutSync(u.FS.Create(name, category))
}

func (u unsyncedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return withoutSync(u.FS.OpenReadWrite(name, category, opts...))
}

func (u unsyncedFS) OpenDir(name string) (vfs.File, error) { return withoutSync(u.FS.OpenDir(name)) }

func (u unsyncedFS) Unwrap() vfs.FS { return u.FS }

type unsyncedFile struct{ vfs.File }

func withoutSync(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	if conn, ok := f.(syscall.Conn); ok { // keep SyscallConn available, because writeParts and dropCached need it
		return struct {
			unsyncedFile
			syscall.Conn
		}{unsyncedFile{f}, conn}, nil
	}
	return unsyncedFile{f}, nil
}

func (unsyncedFile) Sync() error                { return nil }
func (unsyncedFile) SyncData() error            { return nil }
func (unsyncedFile) SyncTo(int64) (bool, error) { return false, nil }
