package evict

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
)

// reloadJobs is how many blobs return to the disk at once.
const reloadJobs = 8

var errTooLarge = errors.New("the evicted layers do not fit on the disk; set bucket.local again, or enlarge the disk")

// reload copies evicted blobs back to the disk, and records when no evicted record is left.
func (e *Evictor) reload(ctx context.Context, evicted []digest.Digest, lost int) error {
	slices.Sort(evicted)
	for batch := range slices.Chunk(evicted, reloadJobs) {
		reloaded := make([]int64, len(batch))
		err := e.bucket.Each(ctx, len(batch), func(ctx context.Context, i int) (err error) {
			reloaded[i], err = e.store.Reload(ctx, batch[i])
			return err
		})
		if err != nil {
			return err
		}
		_, err = surveyRecord.Update(ctx, e.store, func(s *survey) error {
			for _, size := range reloaded {
				s.Blobs = max(0, s.Blobs-1)
				s.Bytes = max(0, s.Bytes-size)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if lost > 0 {
		return nil
	}
	_, err := state.Update(ctx, e.store, func(s *state.State) error { s.Evicts = false; return nil })
	return err
}
