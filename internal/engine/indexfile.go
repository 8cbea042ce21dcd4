package engine

import (
	"errors"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// indexFile is an open file of the index.
type indexFile struct {
	fsys *indexFS
	name string
	file vfs.File     // nil if no part of the file is on disk
	disk int64        // bytes written to the disk
	rest *partialFile // the part of the file that is in memory; nil if everything is on disk
	at   int64        // the offset at which the next Read continues
	// compacts is set for the output files of a pebble compaction. Unlike other writes of the
	// index, a write to such a file returns an error on a full disk, and pebble then retries the
	// compaction.
	compacts bool
}

func (f *indexFile) Write(p []byte) (int, error) {
	total := len(p)
	if f.rest == nil {
		write := func() error {
			for len(p) > 0 {
				n, err := f.file.Write(p)
				n = max(n, 0)
				f.disk = f.disk + int64(n)
				p = p[n:]
				if err != nil {
					return err
				}
				if n == 0 {
					return io.ErrShortWrite
				}
			}
			return nil
		}
		if f.compacts && f.fsys.detached() == nil {
			err := f.fsys.reserve.use(write)
			switch {
			case err == nil:
				return total, nil
			case isNoSpace(err):
				select { // wait before failing, because pebble would retry at once
				case <-f.fsys.ending:
				case <-time.After(roomRetryInterval):
				}
				return total - len(p), errNoIndexRoom
			case !isTransient(err):
				f.fsys.detach(err)
			}
		}
		if f.fsys.try(write) {
			return total, nil
		}
		f.rest = f.fsys.toMemory(f.name, f.disk)
	}
	f.fsys.mu.Lock()
	defer f.fsys.mu.Unlock()
	f.rest.tail = append(f.rest.tail, p...)
	f.fsys.size += int64(len(p))
	return total, nil
}

func (f *indexFile) WriteAt([]byte, int64) (int, error) { return 0, errors.ErrUnsupported }

func (f *indexFile) ReadAt(p []byte, off int64) (n int, err error) {
	if f.rest == nil {
		return f.file.ReadAt(p, off)
	}
	if off < f.rest.disk {
		want := min(int64(len(p)), f.rest.disk-off)
		if n, err = f.file.ReadAt(p[:want], off); int64(n) < want {
			return n, err
		}
	}
	f.fsys.mu.Lock()
	defer f.fsys.mu.Unlock()
	if at := off + int64(n) - f.rest.disk; n < len(p) && at < int64(len(f.rest.tail)) {
		n += copy(p[n:], f.rest.tail[at:])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *indexFile) Read(p []byte) (int, error) {
	if f.rest == nil {
		return f.file.Read(p)
	}
	n, err := f.ReadAt(p, f.at)
	f.at += int64(n)
	if n > 0 {
		err = nil
	}
	return n, err
}

// Close closes the file even if the index is detached, because Windows cannot move the directory of
// an open file, as a rebuild does.
func (f *indexFile) Close() error {
	if f.file == nil {
		return nil
	}
	if err := f.file.Close(); err != nil {
		f.fsys.detach(err)
	}
	return nil
}

// Preallocate ignores errors, because preallocation is only a hint. If the disk is full, the
// following write detects that instead.
func (f *indexFile) Preallocate(offset, length int64) error {
	if f.rest == nil && f.fsys.detached() == nil {
		_ = f.file.Preallocate(offset, length)
	}
	return nil
}

func (f *indexFile) Stat() (vfs.FileInfo, error) {
	if f.rest == nil {
		return f.file.Stat()
	}
	return f.fsys.info(f.rest), nil
}

func (f *indexFile) Sync() error {
	if f.rest == nil {
		f.fsys.once(func() error { return uninterrupted(f.file.Sync) })
	}
	return nil
}

func (f *indexFile) SyncData() error {
	if f.rest == nil {
		f.fsys.once(func() error { return uninterrupted(f.file.SyncData) })
	}
	return nil
}

func (f *indexFile) SyncTo(length int64) (full bool, err error) {
	if f.rest == nil {
		f.fsys.once(func() error {
			return uninterrupted(func() (err error) { full, err = f.file.SyncTo(length); return err })
		})
	}
	return full, nil
}

func (f *indexFile) Prefetch(offset, length int64) error {
	if f.rest == nil {
		return f.file.Prefetch(offset, length)
	}
	return nil
}

func (f *indexFile) Fd() uintptr { return vfs.InvalidFd }
