// Package resident tracks when each large blob on the disk was last pushed or pulled, so that
// eviction can choose the least recently used blobs.
package resident

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// residentList is the name of the list of the blobs that are on the disk and could be evicted. Each
// entry has the blob's size, and the timestamp of its last push or pull. The list is only a hint:
// package evict periodically corrects it by reading the records of all blobs.
const residentList = "resident:"

const (
	// usagePrecision limits how often pulls are recorded. A process records the pulls of a blob
	// only once within this interval.
	usagePrecision = time.Minute
	maxRecentUses  = 50_000
)

// Recorder records the pushes and pulls of one process in residentList.
type Recorder struct {
	store     *images.Store
	timestamp func() format.Timestamp
	// maxResident is the size in bytes up to which blobs are never evicted. Only larger blobs are
	// recorded.
	maxResident int64
	// background runs a write to the store in another goroutine. In simulation tests, RecordUseNow
	// replaces it with a synchronous call.
	background func(f func(context.Context))

	mu      sync.Mutex
	enabled bool
	since   time.Time // when the map recent was last cleared
	// recent holds the blobs whose use was queued recently. Further pulls of these blobs are not
	// recorded until the map is cleared.
	recent  map[digest.Digest]bool
	queue   []format.ListEntry
	writing bool
}

// NewRecorder returns a Recorder for blobs of more than maxResident bytes. It records nothing until
// RecordUse is called.
func NewRecorder(store *images.Store, maxResident int64) *Recorder {
	records := store.DB().Records()
	return &Recorder{
		store: store, timestamp: records.Now, maxResident: maxResident, recent: make(map[digest.Digest]bool),
		background: func(f func(context.Context)) { records.Background(records.Options().Timeout, f) },
	}
}

// RecordUse enables the recording of this process's pushes and pulls, which eviction needs.
func (r *Recorder) RecordUse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.enabled = true
}

// RecordUseNow enables the recording of pushes and pulls for a simulation. Unlike RecordUse, it
// makes Used write to the store synchronously instead of in the background. Only blobs larger than
// maxResident bytes are recorded.
func (r *Recorder) RecordUseNow(maxResident int64) {
	r.RecordUse()
	r.maxResident = maxResident
	r.background = func(f func(context.Context)) { f(context.Background()) }
}

// Used records a push or a pull of a blob that is on the disk, unless the blob is too small to be
// evicted. It implements images.Bucket.
func (r *Recorder) Used(d digest.Digest, size int64, pushed bool) {
	if size > r.maxResident && r.enqueue(d, size, pushed) {
		r.background(r.write)
	}
}

// enqueue adds a push or a pull of a blob to the queue of entries to write. It returns true if no
// writer is running, in which case the caller must start r.write.
func (r *Recorder) enqueue(d digest.Digest, size int64, pushed bool) (start bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.store.Now(); now.Sub(r.since).Abs() > usagePrecision || len(r.recent) == maxRecentUses {
		r.since = now
		clear(r.recent)
	}
	if !r.enabled || r.recent[d] && !pushed || len(r.queue) == maxRecentUses {
		return false
	}
	r.recent[d] = true
	r.queue = append(r.queue, Entry(d, size, r.timestamp()))
	start = !r.writing
	r.writing = true
	return start
}

// Entry returns the list entry for a blob with the given size in bytes and time of last use.
func Entry(d digest.Digest, size int64, used format.Timestamp) format.ListEntry {
	e := format.Add(db.PackDigest(d), used)
	e.Size = uint64(size)
	return e
}

func (r *Recorder) write(ctx context.Context) {
	for {
		r.mu.Lock()
		entries := r.queue
		r.queue = nil
		r.writing = len(entries) > 0
		r.mu.Unlock()
		if len(entries) == 0 {
			return
		}
		if err := Append(ctx, r.store, entries); err != nil {
			r.store.Logger().Debug("cannot record the use of blobs", "error", err)
		}
	}
}

// List reads the list of the evictable blobs on the disk. The name of each entry is a digest,
// encoded by db.PackDigest.
func List(ctx context.Context, from *images.Store) (*store.List, error) {
	return from.DB().Records().List(ctx, residentList)
}

// Append applies additions and removals to the list of the evictable blobs on the disk. It may use
// the reserved disk space, so it works even if the disk is full. It reorders entries in place.
func Append(ctx context.Context, store *images.Store, entries []format.ListEntry) error {
	// Sort the entries newest first, as the store's Append requires.
	slices.SortFunc(entries, func(a, b format.ListEntry) int { return b.Timestamp.Time().Compare(a.Timestamp.Time()) })
	for batch := range slices.Chunk(entries, db.MaxAppendEntries) {
		if err := store.DB().Records().Append(kv.UseReserve(ctx), residentList, batch...); err != nil {
			return err
		}
	}
	return nil
}
