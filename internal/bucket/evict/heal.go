package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Heal replaces a blob that is damaged on the disk with an intact object, and logs the repair. It
// also succeeds if another process has repaired or deleted the blob first. Its errors are those of
// images.Store.Heal, and of the bucket.
func Heal(ctx context.Context, store *images.Store, b *layout.Bucket, d digest.Digest, damaged *format.Record) error {
	objects, err := b.ObjectsOf(ctx, d)
	if err != nil {
		return err
	}
	err = errMissingObject
	var unavailable error // Such an object may be intact, whatever the others are.
	for _, o := range objects {
		err = healFrom(ctx, store, b, o.Key, damaged)
		if errors.Is(err, images.ErrDigestMismatch) {
			err = retryOrCondemn(ctx, store, b, o.Key, damaged)
		}
		wasOvertaken := errors.Is(err, kv.ErrStale) && isRepairedOrDeleted(ctx, store, d)
		if err == nil || wasOvertaken {
			return nil
		}
		if errors.Is(err, s3.ErrUnavailable) {
			unavailable = err
		}
	}
	return cmp.Or(unavailable, err)
}

// retryOrCondemn downloads a mismatching object again, because the network may have damaged it. If
// it is still wrong, it is condemned, so that the backup uploads the blob after the next push. This
// deletes nothing, because a sweep keeps all objects of a blob that the registry knows.
func retryOrCondemn(ctx context.Context, store *images.Store, b *layout.Bucket, key string, damaged *format.Record) error {
	s, err := ownState(ctx, store, b)
	if err != nil {
		return err
	}
	sweeps, condemned, err := b.Condemned(ctx)
	if err != nil {
		return err
	}
	if condemned[key] || !s.MayWrite() {
		return images.ErrDigestMismatch
	}
	mismatch := healFrom(ctx, store, b, key, damaged)
	if !errors.Is(mismatch, images.ErrDigestMismatch) {
		return mismatch
	}
	err = b.Condemn(ctx, sweeps, []string{key})
	if err == nil {
		_, err = state.RequestSync(ctx, store) // The backup still relies on the object.
	}
	if err != nil {
		return fmt.Errorf("%w, and the damage cannot be recorded: %w", mismatch, err)
	}
	return mismatch
}

func isRepairedOrDeleted(ctx context.Context, store *images.Store, d digest.Digest) bool {
	rec, err := store.BlobRecord(ctx, d)
	return err == nil && rec != nil && rec.State != format.StateQuarantined
}

func healFrom(ctx context.Context, store *images.Store, b *layout.Bucket, key string, damaged *format.Record) error {
	body, _, err := s3.OpenRange(ctx, b, key, 0, -1)
	if err != nil {
		return err
	}
	defer body.Close()
	d := layout.BlobDigest(key)
	if err := store.Heal(ctx, d, damaged, body); err != nil {
		return err
	}
	store.Logger().Warn("a damaged blob was repaired from the bucket; check the disk", "digest", d)
	// A failure loses only the notice in the status.
	_, _ = state.RepairsRecord.Update(ctx, store, func(r *state.Repairs) error {
		r.HealedBlob = d
		r.Healed = store.Now()
		return nil
	})
	return nil
}

// Heal calls the function of that name.
func (i Inspector) Heal(ctx context.Context, d digest.Digest, damaged *format.Record) error {
	return Heal(ctx, i.store, i.bucket, d, damaged)
}

// EachBlob calls f with the digest of each blob object in the bucket, one call at a time.
func (i Inspector) EachBlob(ctx context.Context, f func(digest.Digest) error) error {
	return i.bucket.Blobs(ctx, func(d digest.Digest, _ s3.Object) error { return f(d) })
}

// Layout returns the bucket.
func (i Inspector) Layout() *layout.Bucket { return i.bucket }
