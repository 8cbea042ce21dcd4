// Package purge permanently removes a manifest, a blob, or all that a block covers, first from the
// registry, and then from its backup in the bucket.
package purge

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// Options say whether a purge includes the bucket. With the zero value, it does not.
type Options struct {
	// Backup is the backup from which the blobs are deleted too.
	Backup *bucket.Backup
	// Sync waits until the backup is up to date. It is required with Backup.
	Sync func(context.Context) error
	// Removed, if not nil, is told what has left the registry, even if that step has then failed.
	// Run calls it before the deletions in the bucket, which can take long.
	Removed func(gc.Purged)
}

// Result describes what a purge has removed or, in a dry run, would remove.
type Result struct {
	Registry gc.Purged
	Bucket   *bucket.Purged // nil unless the purge has reached the bucket
}

var (
	// ErrNotStarted wraps the reason for which Run has refused to remove anything.
	ErrNotStarted = errors.New("nothing was removed")
	// ErrBucketFailed wraps the reason for which the blobs were not deleted from the bucket.
	ErrBucketFailed = errors.New("the bucket keeps its copies until you run the same command again")
)

// Run purges content. With Options.Backup, it deletes the blobs from the bucket even if the
// registry no longer has them, or has had to keep a part of the image, so a failed purge can be
// repeated. It fails with ErrNotStarted if another registry writes to the same bucket.
func Run(ctx context.Context, store *images.Store, request gc.Purge, opt Options) (done Result, err error) {
	if err := checkBucket(ctx, opt); err != nil {
		return done, err
	}
	done.Registry, err = fromRegistry(ctx, store, request, opt.Backup)
	if opt.Removed != nil {
		opt.Removed(done.Registry)
	}
	isUnknown := errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrBlobUnknown)
	hasRun := err == nil || isUnknown || errors.Is(err, gc.ErrPushInProgress)
	if opt.Backup == nil || !hasRun {
		return done, err
	}
	inBucket := bucket.Purge{Repository: request.Repository, Digest: request.Digest, Gone: done.Registry.Gone, DryRun: request.DryRun}
	for _, r := range done.Registry.Remaining {
		if r.Repository == request.Repository {
			inBucket.Kept = append(inBucket.Kept, r.Digest)
		}
	}
	purged, bucketErr := fromBucket(ctx, opt, inBucket)
	done.Bucket = &purged
	switch {
	case bucketErr != nil:
		return done, bucketErr
	case isUnknown && (len(purged.Blobs) > 0 || purged.Versioned):
		return done, nil
	}
	return done, err
}

// checkBucket fails if another registry may need the blobs. Other errors of the bucket must not
// delay the removal from this registry, which is often urgent.
func checkBucket(ctx context.Context, opt Options) error {
	if opt.Backup == nil {
		return nil
	}
	if err := opt.Backup.CheckDeletion(ctx); errors.Is(err, bucket.ErrShared) {
		return fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	return nil
}

// fromRegistry purges content from the registry. If the registry has erased the manifest, the
// snapshots say what it consisted of. backup may be nil.
func fromRegistry(ctx context.Context, store *images.Store, request gc.Purge, backup *bucket.Backup) (gc.Purged, error) {
	collector := gc.New(store, gc.Options{})
	done, err := collector.Purge(ctx, request)
	if backup == nil || !errors.Is(err, images.ErrManifestUnknown) {
		return done, err
	}
	request.Erased, err = backup.FindImage(ctx, request.Repository, request.Digest)
	if err != nil {
		return done, fmt.Errorf("%w: %w", ErrBucketFailed, err)
	}
	return collector.Purge(ctx, request)
}

func fromBucket(ctx context.Context, opt Options, request bucket.Purge) (bucket.Purged, error) {
	if !request.DryRun {
		// Let the backup finish first. Otherwise, an upload in progress could put a blob back into
		// the bucket after its deletion.
		if err := opt.Sync(ctx); err != nil {
			return bucket.Purged{}, fmt.Errorf("%w: %w", ErrBucketFailed, err)
		}
	}
	done, err := opt.Backup.Purge(ctx, request)
	if err != nil && !errors.Is(err, bucket.ErrVersionsUnknown) {
		err = fmt.Errorf("%w: %w", ErrBucketFailed, err)
	}
	return done, err
}
