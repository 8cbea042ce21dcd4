package evict

import (
	"context"
	"errors"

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
	for _, o := range objects {
		err = healFrom(ctx, store, b, o.Key, damaged)
		wasOvertaken := errors.Is(err, kv.ErrStale) && isRepairedOrDeleted(ctx, store, d)
		if err == nil || wasOvertaken {
			return nil
		}
	}
	return err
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
