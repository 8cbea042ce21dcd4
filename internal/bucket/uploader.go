package bucket

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/contents"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Small and large blobs have separate queues, so that a large upload never holds up small ones.
const (
	smallQueue = iota // the queue for blobs that are uploaded in a single request
	largeQueue
)

// uploader uploads the blobs that scans of the registry have found missing in the bucket. Its
// queues hold at most one entry for each blob. They exist only in memory, so the first scan after a
// restart fills them again.
type uploader struct {
	*blobWriter
	// finished is signaled when all uploads of a scan have finished, or when an upload has failed.
	finished chan struct{}
	// evictAbove is the size in bytes above which a blob can be evicted.
	evictAbove int64
	// maxPause limits the pause after a failed upload.
	maxPause time.Duration

	mu        sync.Mutex
	inventory *inventory // nil while uploads are suspended
	// A blob may be evicted only after a snapshot refers to it. The next three fields track this by
	// scan number: a snapshot refers to a blob if the blob's value in named is at most published.
	//
	// named maps each blob that is large enough for eviction to the first scan that found it. The
	// map is reset with each new inventory, and pruned daily. published is the last scan whose
	// snapshot has been written, and branch is that snapshot's branch.
	named     map[string]uint64
	published uint64
	branch    string
	snapshot  []string      // the keys of that snapshot and of its parts
	parts     []layout.Part // the parts of that snapshot
	pending   blobMap[struct{}]
	bytes     int64 // the total size of the pending blobs
	queues    [2][]*upload
	scan      uint64         // the number of the current scan
	byScan    map[uint64]int // counts the pending blobs by the scan that first needed them
	// lost is set when a blob that was waiting for its upload could not be read. The snapshots that
	// refer to this blob can then never become complete.
	lost bool
	// corrupt maps each blob that could not be read to the timestamp that its record had then. The
	// upload is not tried again while the record has that timestamp.
	corrupt map[digest.Digest]format.Timestamp
	failed  *upload       // the last upload that failed; reset to nil when its retry succeeds
	failure error         // the error of that upload
	changed chan struct{} // closed to wake the workers, which then check their queues again
	retry   chan struct{} // closed to end the pauses after failures
}

// upload is small, because the first backup of a registry queues all of its blobs.
type upload struct {
	key   blobKey
	tried bool           // an earlier attempt was made, so the blob may already be in the bucket
	long  *digest.Digest // nil unless key is truncated
	size  int64
	scan  uint64
}

func newUpload(d digest.Digest, size int64, scan uint64) *upload {
	up := &upload{key: keyOf(d), size: size, scan: scan}
	if !up.key.isSHA256() {
		up.long = new(d)
	}
	return up
}

func (up *upload) digest() digest.Digest {
	if up.long != nil {
		return *up.long
	}
	return digest.NewDigestFromBytes(digest.SHA256, up.key.sum[:])
}

func newUploader(w *blobWriter, evictAbove int64, maxPause time.Duration) *uploader {
	return &uploader{
		blobWriter: w, evictAbove: evictAbove, maxPause: maxPause,
		finished: make(chan struct{}, 1), changed: make(chan struct{}), retry: make(chan struct{}),
		byScan: make(map[uint64]int), corrupt: make(map[digest.Digest]format.Timestamp),
	}
}

// broadcast wakes all goroutines that wait on a channel by closing it, and replaces it with a new
// channel.
func broadcast(c *chan struct{}) {
	close(*c)
	*c = make(chan struct{})
}

// drain discards the pending notification on a channel, if there is one.
func drain(c chan struct{}) {
	select {
	case <-c:
	default:
	}
}

// retryNow makes the uploader retry failed uploads immediately, instead of after its usual pause.
func (u *uploader) retryNow() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.failed = nil
	broadcast(&u.retry)
}

// use gives the uploader a new listing of the bucket's objects, and retries failed uploads
// immediately. If inv is nil, uploads are suspended until the next call.
func (u *uploader) use(inv *inventory) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.inventory = inv
	u.snapshot = nil
	u.parts = nil
	u.failed = nil
	u.named = make(map[string]uint64)
	u.branch = ""
	broadcast(&u.changed)
	broadcast(&u.retry)
}

// forgetCorrupt makes the next scan try again to upload the blobs that were unreadable. Normally,
// such a blob is retried only after its record has changed, but a repair can restore the content
// without changing the record.
func (u *uploader) forgetCorrupt() {
	u.mu.Lock()
	defer u.mu.Unlock()
	clear(u.corrupt)
}

// beginScan is called before each scan of the registry, and returns that scan's number.
func (u *uploader) beginScan() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.scan++
	return u.scan
}

// need queues a blob unless the bucket has it. It implements contents.Options.Need.
func (u *uploader) need(ctx context.Context, d digest.Digest, statedSize int64) error {
	u.mu.Lock()
	u.inventory.markNeeded(d)
	known := u.inventory.has(d, statedSize) || u.isPending(d)
	if statedSize > u.evictAbove && u.named[db.PackDigest(d)] == 0 {
		u.named[db.PackDigest(d)] = u.scan
	}
	u.mu.Unlock()
	if known {
		return nil
	}
	rec, err := u.readRecord(ctx, d)
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if version, ok := u.corrupt[d]; ok && version == rec.Timestamp {
		return contents.ErrLost
	}
	u.inventory.markNeeded(d) // A listing may have added the blob meanwhile.
	// Check the inventory again with the blob's real size, because statedSize comes from a
	// manifest, and an imported manifest can state a wrong size.
	if size := rec.Size(); !u.inventory.has(d, size) && !u.isPending(d) {
		up := newUpload(d, size, u.scan)
		u.pending.set(up.key, struct{}{})
		u.byScan[up.scan]++
		u.bytes += size
		u.enqueue(up)
	}
	return nil
}

// isPending reports whether a blob waits for its upload. The caller holds u.mu.
func (u *uploader) isPending(d digest.Digest) bool {
	_, found := u.pending.get(keyOf(d))
	return found
}

// readRecord returns the record of a blob, or fails with contents.ErrLost if it has no content.
func (u *uploader) readRecord(ctx context.Context, d digest.Digest) (*format.Record, error) {
	rec, err := u.store.BlobRecord(ctx, d)
	if db.Unreadable(rec) && rec.Evicted != nil {
		return nil, contents.ErrObjectLost
	}
	if images.IsLost(err) || err == nil && !db.Visible(rec) && !db.Revivable(rec) {
		return nil, contents.ErrLost
	}
	return rec, err
}

func (u *uploader) enqueue(up *upload) {
	queue := smallQueue
	if up.size > u.partSize {
		queue = largeQueue
	}
	u.queues[queue] = append(u.queues[queue], up)
	if len(u.queues[queue]) == 1 {
		broadcast(&u.changed)
	}
}

// progress returns the highest scan number up to which all queued blobs have been uploaded. If lost
// is true, a queued blob has turned out to be unreadable since the last call, and done is
// meaningless.
func (u *uploader) progress() (done uint64, lost bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	done = u.scan
	for scan := range u.byScan {
		done = min(done, scan-1)
	}
	lost, u.lost = u.lost, false
	return done, lost
}

// describe adds the state of the uploads to a report.
func (u *uploader) describe(r *report) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.PendingBlobs, r.PendingBytes = u.pending.count, u.bytes
	r.Counted = u.inventory != nil
	if r.Counted {
		r.Blobs, r.Bytes = u.inventory.blobs.count, u.inventory.bytes
	}
	if u.failed != nil && r.Error == "" {
		r.Error = fmt.Sprintf("cannot upload %s: %v", u.failed.digest(), u.failure)
	}
}

// work uploads the blobs of one queue until ctx ends.
func (u *uploader) work(ctx context.Context, queue int) {
	for pause := time.Duration(0); ctx.Err() == nil; {
		u.mu.Lock()
		wake, retry := u.changed, u.retry
		u.mu.Unlock()
		var timeout <-chan time.Time
		switch found, err := u.uploadNext(ctx, queue); {
		case err != nil:
			pause = min(max(2*pause, time.Second), u.maxPause)
			wake, timeout = retry, time.After(pause)
		case found:
			pause = 0
			continue
		}
		select {
		case <-wake:
		case <-timeout:
		case <-ctx.Done():
		}
	}
}

// uploadNext makes one attempt to upload the first blob of a queue, and reports whether it found
// one.
func (u *uploader) uploadNext(ctx context.Context, queue int) (found bool, err error) {
	u.mu.Lock()
	inv := u.inventory
	if inv == nil || len(u.queues[queue]) == 0 {
		u.mu.Unlock()
		return false, nil
	}
	up := u.queues[queue][0]
	u.queues[queue][0], u.queues[queue] = nil, u.queues[queue][1:]
	u.mu.Unlock()

	err = u.attempt(ctx, up, inv)

	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case errors.Is(err, contents.ErrLost):
		u.lost, err = true, nil
	case err != nil:
		up.tried = true
		if inv == u.inventory {
			u.failed = up
			u.failure = err
			loop.Wake(u.finished)
		}
		u.enqueue(up)
		return true, err
	case inv != u.inventory:
		// Queue the blob again, because a new sweep may have marked the uploaded object for
		// deletion during the upload.
		up.tried = true
		u.enqueue(up)
		return true, nil
	default:
		inv.markNeeded(up.digest())
	}
	u.finish(up)
	return true, nil
}

func (u *uploader) finish(up *upload) {
	u.pending.delete(up.key)
	u.bytes -= up.size
	if u.failed == up {
		u.failed = nil
	}
	u.byScan[up.scan]--
	if u.byScan[up.scan] == 0 {
		delete(u.byScan, up.scan)
		loop.Wake(u.finished)
	}
}

// attempt uploads a blob and adds it to the inventory, unless the bucket already has the blob.
func (u *uploader) attempt(ctx context.Context, up *upload, inv *inventory) error {
	d := up.digest()
	u.mu.Lock()
	stored := inv.has(d, up.size)
	u.mu.Unlock()
	if !stored && up.tried {
		objects, err := u.bucket.ObjectsOf(ctx, d)
		if err != nil {
			return err
		}
		u.mu.Lock()
		for _, o := range objects {
			inv.addListed(d, o)
		}
		stored = inv.has(d, up.size)
		u.mu.Unlock()
	}
	if stored {
		return nil
	}
	rec, err := u.readRecord(ctx, d)
	if err != nil {
		return err
	}
	err = u.Upload(ctx, d, rec)
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case err == nil:
		inv.set(d, up.size, time.Time{})
	case errors.Is(err, errMismatch), images.IsLost(err), errors.Is(err, images.ErrBlobUnknown):
		u.corrupt[d] = rec.Timestamp
		return contents.ErrLost
	}
	return err
}
