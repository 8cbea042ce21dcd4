package transfer

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Room makes copies wait until the target's disk has enough space for them. It is for registries
// that free space by evicting blobs from the disk to the bucket.
//
// Room reserves space for a whole image at once. If it did so for each blob, half-copied images
// could fill the disk permanently, because a blob can be evicted only after its manifest is stored.
//
// A Room is safe for concurrent use, and several Copiers may share it.
type Room struct {
	// Free returns how many more bytes the disk can hold.
	Free func() int64
	// Backlog reports whether waiting can free disk space. evicts is true if a running registry
	// evicts blobs from the disk to the bucket. uploading is true if that registry's backup still
	// has blobs to upload.
	Backlog func(ctx context.Context) (evicts, uploading bool)

	mu       sync.Mutex
	admitted int64 // disk space reserved for the copies in progress, in bytes
	// idle is the time at which a waiting copy first saw that the backup had nothing to upload to
	// the bucket. It is zero if, at the last check, the disk had room or the backup was uploading.
	idle time.Time
}

const (
	roomInterval = 250 * time.Millisecond
	// maxIdleWait is how long copies keep waiting while the backup has nothing to upload. It gives
	// the backup time to notice new images, and eviction time to remove them from the disk.
	maxIdleWait = 2 * time.Minute
	// maxRoomWait is the longest time that the copy of one image waits for disk space. It ends the
	// wait even if the backup's uploads are stuck.
	maxRoomWait = time.Hour
)

// admit waits until the disk has room for the given number of bytes, and reserves them. The caller
// must call release when the copy has ended.
//
// If eviction is unlikely to free more space, or if maxRoomWait has passed, admit lets the copy
// start anyway. The copy may then fail with a full disk.
func (r *Room) admit(ctx context.Context, bytes int64) (release func(), err error) {
	for deadline := time.Now().Add(maxRoomWait); !r.tryAdmit(ctx, bytes, time.Now().After(deadline)); {
		if err := sleep.For(ctx, roomInterval); err != nil {
			return nil, err
		}
	}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.admitted -= bytes
	}, nil
}

func (r *Room) tryAdmit(ctx context.Context, bytes int64, overdue bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Free()-r.admitted >= bytes {
		r.idle = time.Time{}
	} else if !overdue && r.mayGrow(ctx) {
		return false
	}
	r.admitted += bytes
	return true
}

// mayGrow reports whether eviction may still free more disk space, so that waiting is worthwhile.
func (r *Room) mayGrow(ctx context.Context) bool {
	evicts, uploading := r.Backlog(ctx)
	switch {
	case !evicts:
		return false
	case uploading:
		r.idle = time.Time{}
		return true
	case r.idle.IsZero():
		r.idle = time.Now()
	}
	return r.admitted > 0 || time.Since(r.idle) < maxIdleWait
}

// awaitRoom waits until the target has room for the referenced blobs that it lacks. It fails if
// Options.Admissions refuses them after that.
func (r *Repository) awaitRoom(ctx context.Context, references []images.Reference) (release func(), err error) {
	opt := &r.copier.opt
	releaseRoom := func() {}
	if opt.DryRun || (opt.Room == nil && opt.Admissions == nil) {
		return releaseRoom, nil
	}
	missing, bytes := r.missingBlobs(ctx, references)
	if opt.Room != nil && bytes > 0 {
		releaseRoom, err = opt.Room.admit(ctx, bytes)
		if err != nil {
			return nil, err
		}
	}
	releaseAdmission, err := r.admit(ctx, references, missing)
	if err != nil {
		releaseRoom()
		return nil, err
	}
	return func() {
		releaseAdmission()
		releaseRoom()
	}, nil
}

// missingBlobs returns the referenced blobs that the target lacks, and their total size.
func (r *Repository) missingBlobs(ctx context.Context, references []images.Reference) (missing []images.Reference, bytes int64) {
	for _, ref := range references {
		if ref.Manifest || images.CheckDigest(ref.Digest) != nil {
			continue
		}
		// After an error, assume that the blob is missing. The transfer of the blob repeats the
		// lookup, and reports the error.
		if holder, _ := r.copier.target.Holder(ctx, ref.Digest); holder == "" {
			missing = append(missing, ref)
			bytes += statedSize(ref)
		}
	}
	return missing, bytes
}

// statedSize limits the size that a manifest claims for a blob, so that a sum cannot overflow.
func statedSize(ref images.Reference) int64 { return min(max(ref.Size, 0), 1<<40) }
