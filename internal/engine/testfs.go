package engine

import (
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
)

// systemFS returns a testFS if a test has disabled syncs.
func systemFS() vfs.FS {
	if fsync.Skipped() {
		return testFS{vfs.Default}
	}
	return vfs.Default
}

// testFS makes tests independent of the machine's disk. Its files ignore syncs, which saves time;
// see package fsync.
type testFS struct{ vfs.FS }

// roomForTests is the free space, in bytes, that suffices for any test.
const roomForTests = 1 << 30

// GetDiskUsage reports a disk with enough room as empty. A developer's disk that is 90% full would
// otherwise cause evictions and warnings. The small disks that tests fill keep their real figures.
func (t testFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	usage, err := t.FS.GetDiskUsage(path)
	if usage.AvailBytes >= roomForTests {
		usage.AvailBytes, usage.UsedBytes = usage.TotalBytes, 0
	}
	return usage, err
}

func (t testFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return withoutSync(t.FS.Create(name, category))
}

func (t testFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return withoutSync(t.FS.OpenReadWrite(name, category, opts...))
}

func (t testFS) OpenDir(name string) (vfs.File, error) { return withoutSync(t.FS.OpenDir(name)) }

func (t testFS) Unwrap() vfs.FS { return t.FS }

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
