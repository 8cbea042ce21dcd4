package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// reloadBatch is how many blobs are copied back to the disk between two updates of the stored
// Counts, which the status shows.
const reloadBatch = 64

var errTooLarge = errors.New("the evicted layers do not fit on the disk; set bucket.local again, or enlarge the disk")

type sizedBlob struct {
	digest digest.Digest
	size   int64
}

// selectReturning chooses the evicted blobs that belong on the disk. It sorts them smallest first,
// because the small blobs include the configurations and signatures that every pull needs. If the
// disk lacks room for all blobs, it chooses only the blobs of at most Options.MaxResident bytes.
func (e *Evictor) selectReturning(blobs []sizedBlob) []sizedBlob {
	if e.tooLarge {
		blobs = slices.DeleteFunc(blobs, func(b sizedBlob) bool { return b.size > e.opt.MaxResident })
	}
	slices.SortFunc(blobs, func(a, b sizedBlob) int { return cmp.Or(cmp.Compare(a.size, b.size), cmp.Compare(a.digest, b.digest)) })
	return blobs
}

// countFitting returns how many of the first blobs in e.returning may be copied to the disk now.
// If they do not all fit, each pass uses half of the free space, until the disk has a shortage.
// That leaves room for pushes.
func (e *Evictor) countFitting(shortage int64) int {
	free := e.opt.Free()
	var total int64
	inHalf := 0
	for _, b := range e.returning {
		total += b.size
		if total <= free/2 {
			inHalf++
		}
	}
	switch {
	case total <= free:
		return len(e.returning)
	case shortage > 0:
		return 0
	}
	return inHalf
}

// reload copies the blobs in e.returning back to the disk, as far as they fit. A blob that fails
// goes to the end of the queue, and waits for the next pass. reload returns nil only if the queue
// is empty afterwards.
func (e *Evictor) reload(ctx context.Context, shortage int64) error {
	if len(e.returning) == 0 {
		return nil
	}
	var failure error
	failures := 0
	for untried := e.countFitting(shortage); untried > 0; {
		batch := e.returning[:min(untried, reloadBatch)]
		failed, cause := e.reloadAll(ctx, batch)
		e.returning = append(e.returning[len(batch):], failed...)
		untried -= len(batch)
		failures += len(failed)
		failure = cmp.Or(failure, cause)
		if len(failed) == len(batch) {
			break // The bucket is probably unavailable.
		}
		_, err := surveyRecord.Update(ctx, e.store, func(s *survey) error {
			s.Blobs = max(0, s.Blobs-len(batch)+len(failed))
			s.Bytes = max(0, s.Bytes-totalSize(batch)+totalSize(failed))
			s.Returning = untried + failures
			return nil
		})
		if err != nil {
			e.surveyed = time.Time{} // A survey corrects the counts.
			return err
		}
	}
	switch {
	case failure != nil:
		return fmt.Errorf("%d of the blobs could not return to the disk, such as %w", failures, failure)
	case len(e.returning) > 0:
		return fmt.Errorf("the disk has no room for %d of the blobs that belong on it, so their pulls depend on the bucket; enlarge the disk", len(e.returning))
	}
	return nil
}

// reloadAll copies blobs back to the disk concurrently. It returns the blobs that failed, and the
// error of the first one.
func (e *Evictor) reloadAll(ctx context.Context, blobs []sizedBlob) (failed []sizedBlob, cause error) {
	errs := make([]error, len(blobs))
	interrupted := e.bucket.Each(ctx, len(blobs), func(ctx context.Context, i int) error {
		_, errs[i] = e.store.Reload(ctx, blobs[i].digest)
		return nil
	})
	if interrupted != nil {
		return blobs, interrupted
	}
	for i, err := range errs {
		if err == nil {
			continue
		}
		if errors.Is(err, images.ErrBlobUnknown) {
			e.surveyed = time.Time{} // The blob is quarantined, so a survey takes it off the queue.
		}
		failed = append(failed, blobs[i])
		cause = cmp.Or(cause, fmt.Errorf("%s: %w", blobs[i].digest, err))
	}
	return failed, cause
}

func totalSize(blobs []sizedBlob) (bytes int64) {
	for _, b := range blobs {
		bytes += b.size
	}
	return bytes
}

// endEviction records that the registry no longer needs its bucket, if no blob is evicted.
func (e *Evictor) endEviction(ctx context.Context) error {
	last, err := surveyRecord.Load(ctx, e.store)
	if err != nil {
		return err
	}
	if last.Value.Blobs > 0 || last.Value.Lost > 0 {
		return nil
	}
	_, err = state.Update(ctx, e.store, func(s *state.State) error { s.Evicts = false; return nil })
	return err
}
