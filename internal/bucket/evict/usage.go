package evict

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

// residentList lists the blobs that are on the disk and could be evicted, with their sizes. An
// entry has the timestamp of the last push or pull. The list is only a hint, which each survey
// corrects.
const residentList = "resident:"

const (
	// usagePrecision is how often one process records the use of one blob.
	usagePrecision = time.Minute
	maxRecentUses  = 50_000
)

// usage records the pushes and pulls of one process in residentList.
type usage struct {
	store     *images.Store
	timestamp func() format.Timestamp
	// RecordUseNow replaces these two fields.
	maxResident int64
	background  func(f func(context.Context))

	mu      sync.Mutex
	enabled bool
	since   time.Time              // when recent was cleared
	recent  map[digest.Digest]bool // the blobs whose use has been queued
	queue   []format.ListEntry
	writing bool
}

// newUsage returns a disabled recorder for blobs of more than maxResident bytes.
func newUsage(store *images.Store, maxResident int64) *usage {
	records := store.DB().Records()
	return &usage{
		store: store, timestamp: records.Now, maxResident: maxResident, recent: make(map[digest.Digest]bool),
		background: func(f func(context.Context)) { records.Background(records.Options().Timeout, f) },
	}
}

// RecordUse makes the process record its pushes and pulls, which eviction needs.
func (u *usage) RecordUse() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.enabled = true
}

// RecordUseNow is the variant of RecordUse for simulations. It records blobs above the given size
// in bytes, and writes each use before Used returns.
func (u *usage) RecordUseNow(maxResident int64) {
	u.RecordUse()
	u.maxResident = maxResident
	u.background = func(f func(context.Context)) { f(context.Background()) }
}

// Used implements images.Bucket.
func (u *usage) Used(d digest.Digest, size int64, pushed bool) {
	if size > u.maxResident && u.enqueue(d, size, pushed) {
		u.background(u.write)
	}
}

// enqueue reports whether the caller must start writing the queue.
func (u *usage) enqueue(d digest.Digest, size int64, pushed bool) (start bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if now := u.store.Now(); now.Sub(u.since).Abs() > usagePrecision || len(u.recent) == maxRecentUses {
		u.since = now
		clear(u.recent)
	}
	if !u.enabled || u.recent[d] && !pushed || len(u.queue) == maxRecentUses {
		return false
	}
	u.recent[d] = true
	u.queue = append(u.queue, residentEntry(d, size, u.timestamp()))
	start = !u.writing
	u.writing = true
	return start
}

// residentEntry returns the entry of a blob with a size in bytes.
func residentEntry(d digest.Digest, size int64, used format.Timestamp) format.ListEntry {
	e := format.Add(db.PackDigest(d), used)
	e.Size = uint64(size)
	return e
}

func (u *usage) write(ctx context.Context) {
	for {
		u.mu.Lock()
		entries := u.queue
		u.queue = nil
		u.writing = len(entries) > 0
		u.mu.Unlock()
		if len(entries) == 0 {
			return
		}
		if err := appendResident(ctx, u.store, entries); err != nil {
			u.store.Logger().Debug("cannot record the use of blobs", "error", err)
		}
	}
}

// listResident reads the list. The names are results of db.PackDigest.
func listResident(ctx context.Context, from *images.Store) (*store.List, error) {
	return from.DB().Records().List(ctx, residentList)
}

// appendResident adds or drops entries, even if the disk is full. It reorders the slice.
func appendResident(ctx context.Context, store *images.Store, entries []format.ListEntry) error {
	slices.SortFunc(entries, func(a, b format.ListEntry) int { return b.Timestamp.Time().Compare(a.Timestamp.Time()) }) // as Append requires
	for batch := range slices.Chunk(entries, db.MaxAppendEntries) {
		if err := store.DB().Records().Append(kv.UseReserve(ctx), residentList, batch...); err != nil {
			return err
		}
	}
	return nil
}
