package gc

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// linkWorkers is the number of blobs that collectNow removes concurrently. Each removal takes
	// several durable writes in a row, and concurrent removals share their syncs.
	linkWorkers = 16
	// minConcurrentLinks is the size of the smallest batch that is worth the goroutines.
	minConcurrentLinks = 2 * linkWorkers
)

// linkRemoval is the outcome of removeLink.
type linkRemoval struct {
	purge *purge
	err   error
	// awaitedUntil is set if the blob stays because its manifest may still arrive.
	awaitedUntil time.Time
	awaitedBytes int64
}

// removeLinks removes the unused blobs among the reviews from their repositories, and from the
// store. It reports the results in the order of the reviews.
func (r *collection) removeLinks(ctx context.Context, reviews []db.Review) error {
	var remaining []db.Review
	var failure error
	for i, removal := range r.removeConcurrently(ctx, reviews) {
		if removal == nil {
			remaining = append(remaining, reviews[i])
			continue
		}
		err := r.countRemoval(reviews[i], removal)
		if kv.IsNoSpace(err) { // a full disk may have room for only one removal at a time
			remaining = append(remaining, reviews[i])
			continue
		}
		failure = cmp.Or(failure, err)
	}
	if failure != nil {
		return failure
	}
	for _, review := range remaining {
		if err := r.countRemoval(review, r.removeLink(ctx, review)); err != nil {
			return err
		}
	}
	return nil
}

// removeConcurrently returns the outcome of each review, or nil for those that it leaves to the
// caller. A worker stops at its first error.
func (r *collection) removeConcurrently(ctx context.Context, reviews []db.Review) []*linkRemoval {
	removals := make([]*linkRemoval, len(reviews))
	if len(reviews) < minConcurrentLinks {
		return removals
	}
	// One worker gets all links of a blob, so that the blob's removal is counted once.
	workerOf := make(map[digest.Digest]int)
	for i, review := range reviews {
		workerOf[review.Digest] = i % linkWorkers
	}
	var workers sync.WaitGroup
	for n := range linkWorkers {
		workers.Go(func() {
			for i, review := range reviews {
				if workerOf[review.Digest] != n {
					continue
				}
				removals[i] = r.removeLink(ctx, review)
				if removals[i].err != nil {
					return
				}
			}
		})
	}
	workers.Wait()
	return removals
}

func (r *collection) removeLink(ctx context.Context, review db.Review) *linkRemoval {
	ctx, release := store.AsWorker(ctx)
	defer release()
	removal := &linkRemoval{purge: r.newPurge(review.Repository)}
	removal.err = removal.run(ctx, review)
	return removal
}

func (l *linkRemoval) run(ctx context.Context, review db.Review) error {
	p := l.purge
	link, err := p.records.Read(ctx, db.LinkKey(review.Repository, review.Digest))
	if err != nil {
		return err
	}
	if !link.Exists() {
		return p.removeContent(ctx, review.Digest)
	}
	until, err := p.db.AwaitedUntil(ctx, review.Repository, review.Digest, db.AllGroups)
	if err != nil {
		return err
	}
	if until.IsZero() {
		_, err = p.unlink(ctx, review)
		return err
	}
	blob, err := p.records.Read(ctx, db.BlobKey(review.Digest))
	if err != nil {
		return err
	}
	l.awaitedUntil = until
	if blob != nil {
		l.awaitedBytes = blob.Size()
	}
	return nil
}

// countRemoval adds an outcome to the run's result. It returns an error that must end the run.
func (r *collection) countRemoval(review db.Review, removal *linkRemoval) error {
	if !removal.awaitedUntil.IsZero() {
		r.Postponed++
		r.Awaited.Add(removal.awaitedBytes, removal.awaitedUntil)
	}
	return r.skips.Tolerate(r.countPurged(removal.purge, review, removal.err))
}
