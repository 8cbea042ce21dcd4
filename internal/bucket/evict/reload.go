package evict

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
)

// reloadBatch is how many blobs are copied back to the disk between two updates of the stored
// Counts, which the status shows.
const reloadBatch = 64

var errTooLarge = errors.New("the evicted layers do not fit on the disk; set bucket.local again, or enlarge the disk")

type sizedBlob struct {
	digest digest.Digest
	size   int64
}

// selectReturning chooses the evicted blobs to copy back to the disk. It sorts them smallest first,
// because the small blobs include the configurations and signatures that every pull needs. If the
// disk lacks room for all blobs, it chooses only the blobs of at most Options.MaxResident bytes. If
// those do not fit either, it chooses none.
func (e *Evictor) selectReturning(blobs []sizedBlob) []sizedBlob {
	if e.tooLarge {
		blobs = slices.DeleteFunc(blobs, func(b sizedBlob) bool { return b.size > e.opt.MaxResident })
	}
	var total int64
	for _, b := range blobs {
		total += b.size
	}
	if total > e.opt.Free() {
		return nil
	}
	slices.SortFunc(blobs, func(a, b sizedBlob) int { return cmp.Or(cmp.Compare(a.size, b.size), cmp.Compare(a.digest, b.digest)) })
	return blobs
}

// reload copies evicted blobs back to the disk, in the given order.
func (e *Evictor) reload(ctx context.Context, blobs []sizedBlob) error {
	for batch := range slices.Chunk(blobs, reloadBatch) {
		// Ignore the context that Each provides, because the first failure cancels it. The running
		// downloads should finish, so that each pass makes progress despite an unreadable object.
		err := e.bucket.Each(ctx, len(batch), func(_ context.Context, i int) error {
			_, err := e.store.Reload(ctx, batch[i].digest)
			return err
		})
		if err != nil {
			return err
		}
		_, err = surveyRecord.Update(ctx, e.store, func(s *survey) error {
			for _, b := range batch {
				s.Blobs = max(0, s.Blobs-1)
				s.Bytes = max(0, s.Bytes-b.size)
				s.Returning = max(0, s.Returning-1)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
