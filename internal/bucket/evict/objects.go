package evict

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/blobcache"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/resident"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// MaxResident is the size in bytes up to which a blob is never evicted. Small blobs, such as
// signatures and image configurations, thus stay readable while the bucket is unreachable.
const MaxResident = 1 << 20

// checkTimeout limits how long Objects.Check, and therefore a push, waits for the listing of the
// snapshots.
const checkTimeout = 5 * time.Second

// Objects lets a process read evicted blobs. It implements images.Bucket.
type Objects struct {
	*resident.Recorder
	store   *images.Store
	bucket  *layout.Bucket
	cache   *blobcache.Cache
	checked atomic.Value // the last branch that Check has confirmed as this registry's own
	loss    sync.Mutex   // serializes the handling of lost objects, which many readers can find at once
}

// Attach makes a store read its evicted blobs from a bucket. If cache is nil, nothing is cached.
// Attach does no I/O.
func Attach(store *images.Store, b *layout.Bucket, cache *blobcache.Cache) *Objects {
	if cache == nil {
		cache = blobcache.None()
	}
	o := &Objects{Recorder: resident.NewRecorder(store, MaxResident), store: store, bucket: b, cache: cache}
	store.SetBucket(o)
	return o
}

// Open implements images.Bucket.
func (o *Objects) Open(ctx context.Context, d digest.Digest, rec *format.Record, offset, length int64) images.BlobReader {
	return o.cache.Open(ctx, d, rec.Size(), object{o, d, rec}, offset, length)
}

// Check implements images.Bucket. It returns nil only if the bucket is known to hold the objects of
// the evicted blobs. This requires that:
//
//   - a survey has run since the registry started its current branch, and
//   - no other registry has written to that branch, or superseded it.
//
// If this registry's disk was rolled back, its records may name objects that have since been
// deleted. The second condition detects that too: the registry has forgotten its own latest
// snapshots, so they look like another registry's.
func (o *Objects) Check(ctx context.Context) error {
	s, err := state.Load(ctx, o.store)
	if err != nil {
		return err
	}
	surveyed, err := surveyRecord.Load(ctx, o.store)
	if err != nil {
		return err
	}
	branch := s.Value.Branch
	errUnchecked := fmt.Errorf(`%w: the evicted layers are being compared with %s; "bucket status" shows any obstacle`, images.ErrBucketUnavailable, o.bucket)
	if surveyed.Value.Branch != branch {
		return errUnchecked
	}
	if o.checked.Load() == branch {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	h, err := o.bucket.History(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", images.ErrBucketUnavailable, err)
	}
	// Load the state again. IsShared assumes that a snapshot is another registry's if the state
	// does not name it, and this registry's backup may have written one since the first load. The
	// new state names that snapshot, because the backup saves each name before it writes the
	// snapshot.
	s, err = state.Load(kv.AsOf(ctx, time.Now()), o.store)
	if err != nil {
		return err
	}
	if s.Value.Branch != branch || len(h.Of(branch)) == 0 || s.Value.IsShared(h) || h.SupersededBy(branch) != "" {
		return errUnchecked
	}
	o.checked.Store(branch)
	return nil
}

// ownState returns the state of the backup, and fails unless the bucket holds this registry's
// backup. Callers check this before they treat an object as lost, because a wrong prefix causes the
// same "not found" error as a missing object.
func ownState(ctx context.Context, store *images.Store, b *layout.Bucket) (*state.State, error) {
	s, err := state.Load(ctx, store)
	if err != nil {
		return nil, err
	}
	id, err := b.ID(ctx)
	if err == nil && (id == "" || id != s.Value.ID) {
		err = fmt.Errorf("this is not the registry's bucket; set bucket.url to %s", s.Value.URL)
	}
	return &s.Value, err
}

// object is an evicted blob's object in the bucket, as named by the record rec. It implements
// blobcache.Source.
type object struct {
	*Objects
	digest digest.Digest
	rec    *format.Record
}

func (o object) key() string { return layout.BlobKey(o.digest, o.rec.Evicted.Object) }

func (o object) Open(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
	body, size, err := s3.OpenRange(ctx, o.bucket, o.key(), offset, length)
	if err == nil && size != o.rec.Size() {
		_ = body.Close()
		return nil, blobcache.ErrDamaged
	}
	return body, err
}

// Failed handles a failed download, and returns the error for the readers. If the object is missing
// or damaged, Failed switches the record to another object, or quarantines the blob. The error
// matches images.ErrBlobUnknown only if the blob was quarantined.
func (o object) Failed(ctx context.Context, cause error) error {
	damaged := errors.Is(cause, blobcache.ErrDamaged)
	if !damaged && !errors.Is(cause, s3.ErrNotFound) {
		return fmt.Errorf("%w: %w", images.ErrBucketUnavailable, cause)
	}
	if o.loss.TryLock() {
		defer o.loss.Unlock()
		switch quarantined, err := o.replaceOrQuarantine(ctx, damaged); {
		case quarantined:
			return errors.Join(fmt.Errorf("%s: %w: its object in the bucket is missing or damaged", o.digest, images.ErrBlobUnknown), err)
		case err == nil:
			return store.ErrEvicted // This error makes the caller reload the blob's record, and retry.
		default:
			cause = err
		}
	}
	// Do not wrap the cause, because callers would interpret s3.ErrNotFound as a missing blob.
	return fmt.Errorf("%w: cannot read %s/%s: %s", images.ErrBucketUnavailable, o.bucket, o.key(), cause.Error())
}

// replaceOrQuarantine handles a missing or damaged object by pointing the blob's record to another
// object with the same content. If there is none, it quarantines the blob. It leaves the record
// alone if the record has changed since it was read.
func (o object) replaceOrQuarantine(ctx context.Context, damaged bool) (quarantined bool, err error) {
	other, err := o.findReplacement(ctx, damaged)
	if err != nil {
		return false, err
	}
	if other != "" {
		_, err := o.store.SetObject(ctx, o.rec, other)
		return false, err
	}
	quarantined, err = o.store.QuarantineEvicted(ctx, o.rec)
	if err != nil {
		return false, err
	}
	if !quarantined {
		return false, nil
	}
	o.store.Logger().Error("an evicted blob is quarantined, because its object is missing or damaged; copy the object back and run \"bucket sync\", or push its image again", "object", o.key())
	// The backup still assumes that the bucket has the object. Request a sync, which lists the
	// bucket again, and notices the loss.
	_, syncErr := state.RequestSync(ctx, o.store)
	// Count the blob as lost. While that count is positive, the evictor checks more often whether
	// lost objects have reappeared.
	_, err = surveyRecord.Update(ctx, o.store, func(s *survey) error { s.Lost++; return nil })
	return true, errors.Join(syncErr, err)
}

// findReplacement returns the ID of another usable object with the blob's content, or "" if there
// is none. If damaged is true, findReplacement first confirms that this object is damaged, and
// marks it for deletion.
func (o object) findReplacement(ctx context.Context, damaged bool) (string, error) {
	s, err := ownState(ctx, o.store, o.bucket)
	if err != nil {
		return "", err
	}
	if damaged {
		if err := o.confirmDamage(ctx); err != nil {
			return "", err
		}
	}
	sweeps, condemned, err := o.bucket.Condemned(ctx)
	if err != nil {
		return "", err
	}
	if damaged && !condemned[o.key()] {
		// Mark the damaged object for deletion, so that the backup does not reuse it when the blob
		// is pushed again. If this registry may not write to the bucket, only report the damage.
		if !s.MayWrite() {
			return "", blobcache.ErrDamaged
		}
		if err := o.bucket.Condemn(ctx, sweeps, []string{o.key()}); err != nil {
			return "", err
		}
	}
	condemned[o.key()] = true
	return usableObject(ctx, o.bucket, o.digest, o.rec.Size(), condemned)
}

// confirmDamage downloads the object again, and returns nil only if it is really damaged or
// missing. The first download may have been corrupted in transit, and marking the only copy of a
// blob for deletion cannot be undone.
func (o object) confirmDamage(ctx context.Context) error {
	r := blobcache.None().Open(ctx, o.digest, o.rec.Size(), suspect{o}, 0, o.rec.Size())
	defer func() { _ = r.Close() }()
	switch _, err := r.WriteTo(io.Discard); {
	case err == nil:
		return errors.New("a download was damaged, but the object is intact; check the network and the memory")
	case errors.Is(err, blobcache.ErrDamaged), errors.Is(err, s3.ErrNotFound):
		return nil
	default:
		return err
	}
}

// suspect wraps an object for the second download in confirmDamage. Its Failed method only returns
// the error, whereas object.Failed would try to replace the object or quarantine the blob.
type suspect struct{ object }

func (suspect) Failed(_ context.Context, cause error) error { return cause }

// usableObject returns the ID of a blob's newest usable object, or "" if there is none. An object
// is usable if it has the right size, and its key is not in the set condemned.
func usableObject(ctx context.Context, b *layout.Bucket, d digest.Digest, size int64, condemned map[string]bool) (id string, err error) {
	objects, err := b.ObjectsOf(ctx, d)
	var newest time.Time
	for _, o := range objects {
		if o.Size == size && !condemned[o.Key] && !o.Modified.Before(newest) {
			id, newest = path.Base(o.Key), o.Modified
		}
	}
	return id, err
}
