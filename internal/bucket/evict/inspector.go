package evict

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/blobcache"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Inspector reads evicted blobs for command-line tools. Its reads never change the registry or the
// bucket. If a blob's object is lost, a read fails with images.ErrBlobUnknown, whereas a read
// through Objects would also quarantine the blob.
type Inspector struct{ *Objects }

// Inspect makes a store read its evicted blobs from a bucket through an Inspector, without a cache.
func Inspect(store *images.Store, b *layout.Bucket) Inspector {
	i := Inspector{Attach(store, b, nil)}
	store.SetBucket(i)
	return i
}

// Used implements images.Bucket. It records a push as a use of the blob, but ignores a read.
// Otherwise, an export would make every blob look recently pulled, which would distort the choice
// of the blobs to evict.
func (i Inspector) Used(d digest.Digest, size int64, pushed bool) {
	if pushed {
		i.Objects.Used(d, size, pushed)
	}
}

// Open implements images.Bucket.
func (i Inspector) Open(ctx context.Context, d digest.Digest, rec *format.Record, offset, length int64) images.BlobReader {
	return i.cache.Open(ctx, d, rec.Size(), inspected{object{i.Objects, d, rec}}, offset, length)
}

// List lists the bucket once. The returned function reports whether a blob had an object of the
// given size that was not marked for deletion. List fails if the bucket is not the registry's.
func (i Inspector) List(ctx context.Context) (has func(d digest.Digest, size int64) bool, err error) {
	if _, err := ownState(ctx, i.store, i.bucket); err != nil {
		return nil, err
	}
	_, condemned, err := i.bucket.Condemned(ctx)
	if err != nil {
		return nil, err
	}
	type blob struct {
		hash db.ShortHash
		size int64
	}
	blobOf := func(d digest.Digest, size int64) blob {
		hash, _ := db.ShortHashOf(string(d), 1)
		return blob{hash, size}
	}
	listed := make(map[blob]struct{})
	err = i.bucket.Blobs(ctx, func(d digest.Digest, o s3.Object) error {
		if !condemned[o.Key] {
			listed[blobOf(d, o.Size)] = struct{}{}
		}
		return nil
	})
	return func(d digest.Digest, size int64) bool { _, ok := listed[blobOf(d, size)]; return ok }, err
}

// Quarantine handles a missing or damaged object, as a pull would: it points the blob's record to
// another object with the same content, or quarantines the blob if there is none. loss is the error
// of the failed read. The result is true if the blob was quarantined, and false if another object
// was found or the record has changed in the meantime.
func (i Inspector) Quarantine(ctx context.Context, d digest.Digest, rec *format.Record, loss error) (bool, error) {
	i.loss.Lock()
	defer i.loss.Unlock()
	quarantined, err := object{i.Objects, d, rec}.replaceOrQuarantine(ctx, errors.Is(loss, errDamagedObject))
	if quarantined {
		return true, nil
	}
	return false, err
}

// lossError means that the bucket has no intact object for a blob.
type lossError string

func (e lossError) Error() string      { return string(e) }
func (lossError) Is(target error) bool { return target == images.ErrBlobUnknown }

const (
	errMissingObject lossError = "its object in the bucket is missing"
	errDamagedObject lossError = "its object in the bucket is truncated or corrupted"
)

// inspected wraps an object for an Inspector, so that a failed read never changes the blob's
// record.
type inspected struct{ object }

// Open opens a range of the object. If the object is missing or has the wrong size, Open falls back
// to another object of the same blob, without changing the blob's record.
func (o inspected) Open(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
	body, cause := o.object.Open(ctx, offset, length)
	if !errors.Is(cause, s3.ErrNotFound) && !errors.Is(cause, blobcache.ErrDamaged) {
		return body, cause
	}
	other, err := usableObject(ctx, o.bucket, o.digest, o.rec.Size(), nil)
	if err != nil {
		return nil, err
	}
	if other == "" {
		return nil, cause
	}
	o.rec = &format.Record{Evicted: &format.Evicted{Size: o.rec.Size(), Object: other}}
	return o.object.Open(ctx, offset, length)
}

func (o inspected) Failed(ctx context.Context, cause error) error {
	loss := errMissingObject
	if errors.Is(cause, blobcache.ErrDamaged) {
		loss = errDamagedObject
	} else if !errors.Is(cause, s3.ErrNotFound) {
		return fmt.Errorf("%w: %w", images.ErrBucketUnavailable, cause)
	}
	if _, err := ownState(ctx, o.store, o.bucket); err != nil {
		return err
	}
	return loss
}
