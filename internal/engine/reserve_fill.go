package engine

import (
	"context"
	"crypto/rand"
	"errors"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// minFillTime is how long refill writes even if it is canceled, so that a short command leaves
	// a reserve on a fast disk.
	minFillTime = time.Second
	// fillSyncInterval is how many bytes of a reserve file are written between two syncs. On a slow
	// disk, a larger backlog would delay other syncs, and the stop.
	fillSyncInterval = 4 << 20
)

// refill recreates the missing reserve files, as far as the disk has room for them. Without
// preallocation, that can take minutes, during which diskReserve.available keeps other writes out
// of the missing space.
func (r *diskReserve) refill(ctx context.Context) {
	// Acquire alone would fail with a canceled context, even if it need not wait.
	if !r.refilling.TryAcquire(1) && r.refilling.Acquire(ctx, 1) != nil {
		return
	}
	defer r.refilling.Release(1)
	began := time.Now()
	canceled := func() error {
		if time.Since(began) < minFillTime {
			return nil
		}
		return ctx.Err()
	}
	for i := range r.allocated {
		empty, err := r.preallocate(i)
		if empty != nil {
			err = r.finishFile(i, errors.Join(r.fill(empty, canceled), empty.Close()))
		}
		if err != nil {
			return
		}
	}
}

// preallocate creates reserve file i, unless it is complete. If the new file occupies no space, it
// is returned open, and the caller must fill it and call finishFile. Some file systems, such as
// ZFS, report a successful preallocation without allocating anything.
func (r *diskReserve) preallocate(i int) (empty vfs.File, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.allocated[i] >= r.fileSize {
		return nil, nil
	}
	du, err := r.fs.GetDiskUsage(r.dir)
	if err != nil {
		return nil, err
	}
	if du.AvailBytes < uint64(2*r.fileSize) {
		return nil, ErrNoSpace
	}
	r.allocated[i] = 0
	f, err := r.fs.Create(r.path(i), diskCategory)
	if err != nil {
		return nil, r.finishFileLocked(i, err)
	}
	isAllocated, err := tryPreallocate(f, r.fileSize)
	if err == nil && !isAllocated {
		return f, nil
	}
	return nil, r.finishFileLocked(i, errors.Join(err, f.Close()))
}

func tryPreallocate(f vfs.File, size int64) (isAllocated bool, err error) {
	err = f.Preallocate(0, size)
	if errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := f.Sync(); err != nil {
		return false, err
	}
	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	return bytesOnDisk(info, size) > 0, nil
}

// fill writes a reserve file without holding r.mu. The data is random, so that the file system can
// neither compress nor deduplicate it.
func (r *diskReserve) fill(f vfs.File, canceled func() error) error {
	piece := make([]byte, min(writePiece, r.fileSize))
	for written := int64(0); written < r.fileSize; {
		if err := canceled(); err != nil {
			return err
		}
		rand.Read(piece)
		if _, err := f.Write(piece); err != nil {
			return err
		}
		written += int64(len(piece))
		r.mu.Lock()
		r.unfinished = written
		r.mu.Unlock()
		if written%fillSyncInterval == 0 {
			if err := f.Sync(); err != nil {
				return err
			}
		}
	}
	return f.Sync()
}

// finishFile adds file i to the reserve, or removes it if its creation has failed. It returns
// failure.
func (r *diskReserve) finishFile(i int, failure error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.finishFileLocked(i, failure)
}

func (r *diskReserve) finishFileLocked(i int, failure error) error {
	r.unfinished = 0
	if failure == nil {
		r.allocated[i] = r.fileSize
		return nil
	}
	_ = r.fs.Remove(r.path(i))
	isCanceled := errors.Is(failure, context.Canceled) || errors.Is(failure, context.DeadlineExceeded)
	if !isNoSpace(failure) && !isCanceled {
		r.log.Warn("cannot reserve space for a full disk", "directory", r.dir, "error", failure)
		r.fileSize = 0
	}
	return failure
}
