package evict

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/resident"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// evictBatch is how many blobs are evicted together. The keys that are marked for deletion are
	// read from the bucket once for each batch.
	evictBatch = 64
	// recentlyUsed is how long the evictor waits for a backup round to find a blob, counted from
	// the blob's last push or pull. During that time, it does not evict a more recently used blob
	// in its place, unless the disk is nearly full.
	recentlyUsed = time.Minute
	// The pause between the evictor's requests for a backup round doubles from minRoundPause to
	// maxRoundPause.
	minRoundPause = 500 * time.Millisecond
	maxRoundPause = 30 * time.Second
)

// Options configure an Evictor. None of the function fields may be nil.
type Options struct {
	// Local limits the total size, in bytes, of the blobs on the disk that are larger than
	// MaxResident. If it is 0, nothing is evicted, and evicted blobs are copied back to the disk.
	Local int64
	// MaxResident is the size in bytes up to which a blob is never evicted.
	MaxResident int64
	// Shortage returns how many bytes eviction must free because the disk is nearly full. These
	// bytes are freed even if the blobs on the disk are within the limit Local.
	Shortage func(context.Context) int64
	// Free returns how many more bytes the disk can hold.
	Free func() int64
	Now  func() time.Time
}

// Backup tells an Evictor which blobs the backup protects.
type Backup interface {
	// Inventory returns a function that reports whether the bucket has a blob with the given size
	// in bytes. The result is nil until the backup has listed the bucket and then published a
	// snapshot on the given branch.
	Inventory(branch string) (has func(d digest.Digest, size int64) bool)
	// IsPublished reports whether a snapshot names a blob, and the blob has been uploaded.
	IsPublished(d digest.Digest, size int64) bool
	// IsPending reports whether a blob is waiting for its upload.
	IsPending(d digest.Digest) bool
	// Unpublish makes IsPublished false for a blob, until the backup finds the blob in the registry
	// again. It returns false if there was nothing to undo, as on a repeated call.
	Unpublish(d digest.Digest) bool
	// Upload reads a blob through its record rec, and stores the content in the bucket under a new
	// key.
	Upload(ctx context.Context, d digest.Digest, rec *format.Record) error
}

// Evictor evicts the least recently used blobs, so that the total size of the blobs on the disk
// stays within Options.Local.
type Evictor struct {
	store  *images.Store
	bucket *layout.Bucket
	backup Backup
	opt    Options

	roundWanted chan struct{}
	lastRequest time.Time     // when the evictor last asked for a round
	roundPause  time.Duration // the minimum pause between two requests for a round

	surveyed  time.Time   // the start of this process's last successful survey
	tooLarge  bool        // the last survey found that the evicted blobs do not fit on the disk
	returning []sizedBlob // the evicted blobs that belong on the disk, in the order of their return
	sweeps    layout.Sweeps
	condemned map[string]bool // caches the keys that these sweeps have marked for deletion
}

// New returns an Evictor. It does no I/O.
func New(store *images.Store, b *layout.Bucket, backup Backup, opt Options) *Evictor {
	return &Evictor{store: store, bucket: b, backup: backup, opt: opt, roundWanted: make(chan struct{}, 1)}
}

// WantsRound reports whether the evictor has asked for a backup round since the last call. The
// evictor asks when it finds blobs that cannot leave the disk until they are backed up. WantsRound
// is safe to call during Pass.
func (e *Evictor) WantsRound() bool {
	select {
	case <-e.roundWanted:
		return true
	default:
		return false
	}
}

// Pass does the evictor's periodic work once. If a survey is due, Pass first checks that each
// evicted blob still has an object in the bucket. It then copies back the blobs that belong on the
// disk, and evicts as many others as necessary.
func (e *Evictor) Pass(ctx context.Context) error {
	s, err := state.Load(ctx, e.store)
	if err != nil {
		return err
	}
	if !s.Value.Evicts {
		return nil
	}
	has := e.backup.Inventory(s.Value.Branch)
	if has == nil || s.Value.SupersededBy != "" {
		return nil
	}
	last, err := surveyRecord.Load(ctx, e.store)
	if err != nil {
		return err
	}
	began := e.opt.Now()
	shortage := e.opt.Shortage(ctx)
	if last.Value.Branch != s.Value.Branch || began.Sub(e.surveyed).Abs() > e.surveyInterval(last.Value, shortage) {
		if err := e.survey(ctx, s.Value.Branch, has); err != nil {
			return err
		}
		e.surveyed = began
	}
	obstacle := e.reload(ctx, shortage)
	switch {
	case e.tooLarge:
		return errTooLarge
	case e.opt.Local == 0 && obstacle != nil:
		return obstacle
	case e.opt.Local == 0:
		return e.endEviction(ctx)
	}
	return cmp.Or(e.evictExcess(ctx, shortage), obstacle)
}

func (e *Evictor) surveyInterval(last survey, shortage int64) time.Duration {
	if e.opt.Local == 0 || last.Lost > 0 || shortage > 0 {
		return 10 * time.Minute
	}
	return 24 * time.Hour
}

// evictExcess evicts the least recently used blobs until the remaining blobs are within
// Options.Local, and at least shortage bytes have been freed. It evicts only blobs that are backed
// up.
func (e *Evictor) evictExcess(ctx context.Context, shortage int64) error {
	onDisk, err := resident.List(ctx, e.store)
	if err != nil {
		return err
	}
	excess := -e.opt.Local
	for entry := range onDisk.All() {
		excess += int64(entry.Size)
	}
	if excess <= 0 && shortage <= 0 {
		e.roundPause = 0
		return nil
	}
	var chosen []format.ListEntry
	needsRound := false
	for _, entry := range slices.Backward(slices.Collect(onDisk.ByAge())) {
		if excess <= 0 && shortage <= 0 {
			break
		}
		d, err := db.UnpackDigest(entry.Name)
		if err != nil || entry.Dropped() {
			continue
		}
		// A blob that is waiting for its backup cannot be evicted yet. Count it against excess (the
		// bytes above Options.Local) anyway, so that a more recently used blob is not evicted in
		// its place. Do not count it against shortage, because a nearly full disk cannot wait.
		size := int64(entry.Size)
		switch {
		case e.backup.IsPublished(d, size):
			chosen = append(chosen, entry)
			excess -= size
			shortage -= size
		case e.backup.IsPending(d):
			excess -= size
		case e.opt.Now().Sub(entry.Timestamp.Time()).Abs() < recentlyUsed:
			// The blob was just pushed or pulled, so the next round will probably back it up. Wait
			// for that round. It is pointless to wait for an older blob: if no round has backed it
			// up by now, no manifest in the backup refers to it.
			excess -= size
			needsRound = true
		}
	}
	if !needsRound || len(chosen) > 0 {
		e.roundPause = 0
	}
	if needsRound {
		e.requestRound()
	}
	for batch := range slices.Chunk(chosen, evictBatch) {
		if err := e.evict(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// requestRound asks for a backup round, with exponential backoff. Some blobs, such as mirrored
// layers, are in constant use but are never backed up. Without the backoff, such a blob would
// trigger a round on every Pass.
func (e *Evictor) requestRound() {
	now := e.opt.Now()
	if now.Sub(e.lastRequest).Abs() < e.roundPause {
		return
	}
	e.lastRequest = now
	e.roundPause = min(max(2*e.roundPause, minRoundPause), maxRoundPause)
	loop.Wake(e.roundWanted)
}

// evict evicts a batch of blobs.
//
// The order of its reads keeps a concurrent sweep from deleting a blob's only copy. evict first
// checks that a blob has a record, and then that its object is not marked for deletion. A sweep
// first marks objects, and then spares those whose blobs have a record. So either the sweep sees
// the record and keeps the object, or evict sees the mark and does not use the object.
func (e *Evictor) evict(ctx context.Context, entries []format.ListEntry) error {
	digests := make([]digest.Digest, len(entries))
	for i, entry := range entries {
		digests[i], _ = db.UnpackDigest(entry.Name) // evictExcess has checked the name.
	}
	versions, err := e.store.BlobRecords(ctx, digests)
	if err != nil {
		return err
	}
	condemned, err := e.currentCondemnations(ctx)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var dropped []format.ListEntry
	var evicted survey
	limit := newLimiter(e.opt.Local)
	failed := e.bucket.Each(ctx, len(entries), func(batchCtx context.Context, i int) error {
		rec := versions[i]
		isResident := rec != nil && rec.State == format.StateLive && rec.Evicted == nil
		if isResident {
			object, err := e.findObject(batchCtx, digests[i], rec.Size(), condemned)
			if err != nil {
				return err
			}
			if object == "" {
				return nil
			}
			var done bool
			err = limit.run(batchCtx, rec.Size(), func() (err error) {
				// Do not use batchCtx, because the failure of another blob cancels it. That would
				// strand the chunks of this blob.
				done, err = e.store.EvictBlob(ctx, rec, object)
				return err
			})
			if err != nil {
				return err
			}
			if !done {
				return nil
			}
		}
		mu.Lock()
		defer mu.Unlock()
		dropped = append(dropped, format.Drop(entries[i].Name, entries[i].Timestamp))
		if isResident {
			evicted.add(rec)
		}
		return nil
	})
	if evicted.Blobs > 0 {
		_, err = surveyRecord.Update(ctx, e.store, func(s *survey) error {
			s.Blobs += evicted.Blobs
			s.Bytes += evicted.Bytes
			return nil
		})
	}
	return errors.Join(failed, err, resident.Append(ctx, e.store, dropped))
}

// currentCondemnations returns the keys that are marked for deletion. It reads the sweep objects
// again only if their listing has changed.
func (e *Evictor) currentCondemnations(ctx context.Context) (map[string]bool, error) {
	sweeps, err := e.bucket.Sweeps(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.Equal(sweeps, e.sweeps) {
		sweeps, condemned, err := e.bucket.Condemned(ctx)
		if err != nil {
			return nil, err
		}
		e.sweeps, e.condemned = sweeps, condemned
	}
	return e.condemned, nil
}

// findObject returns the ID of a usable object for a blob of the given size in bytes. If there is
// none, it returns "", and makes the backup upload the blob again. It fails if the object cannot
// be read.
func (e *Evictor) findObject(ctx context.Context, d digest.Digest, size int64, condemned map[string]bool) (object string, err error) {
	object, err = usableObject(ctx, e.bucket, d, size, condemned)
	if err != nil {
		return "", err
	}
	if object == "" {
		// The backup believed that the bucket has this blob, but there is no usable object. Request
		// a sync, which lists the bucket again, and uploads the blob.
		if e.backup.Unpublish(d) {
			_, err = state.RequestSync(ctx, e.store)
		}
		return "", err
	}
	return object, s3.Probe(ctx, e.bucket, layout.BlobKey(d, object))
}
