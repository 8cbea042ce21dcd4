package running

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ProtectsDeleted is like Protects for the deleted manifest rec. It also protects the platforms and
// attachments that were deleted with a protected manifest, because an undelete restores them too.
func (g *Guard) ProtectsDeleted(ctx context.Context, s *images.Store, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	seen := map[digest.Digest]bool{d: true}
	for queue := []images.Parent{{Digest: d, Record: rec}}; len(queue) > 0; queue = queue[1:] {
		m := queue[0]
		runs, err := g.Protects(ctx, s, repository, m.Digest)
		if err != nil {
			return false, err
		}
		if runs {
			return true, nil
		}
		if len(g.protected[repository]) == 0 || !db.Restorable(m.Record) {
			continue
		}
		h, err := s.Holds(ctx, images.HoldQuery{Repository: repository, Digest: m.Digest, Record: m.Record})
		if err != nil {
			return false, err
		}
		for _, parent := range h.Parents {
			if !seen[parent.Digest] {
				seen[parent.Digest] = true
				queue = append(queue, parent)
			}
		}
	}
	return false, nil
}

// RestorableUntil returns the time until which the deleted manifest d can be restored, given the
// end of its restore period. It extends a period that has ended while the image is running.
func (l *List) RestorableUntil(ctx context.Context, repository string, d digest.Digest, end time.Time) (time.Time, error) {
	if l.Empty() || end.IsZero() || end.After(l.images.DB().Options().Now()) {
		return end, nil
	}
	environments, err := l.Images(ctx, repository)
	if err != nil {
		return end, err
	}
	if environments[d] == nil {
		return end, nil
	}
	return l.protectedUntil(), nil
}

// ExtendHistory applies RestorableUntil to the versions of a tag.
func (l *List) ExtendHistory(ctx context.Context, repository string, versions []images.TagVersion) (err error) {
	for i, v := range versions {
		if versions[i].Until, err = l.RestorableUntil(ctx, repository, v.Digest, v.Until); err != nil {
			return err
		}
	}
	return nil
}

// protectedUntil returns the earliest time at which reports can release an image that runs now.
func (l *List) protectedUntil() time.Time { return l.images.DB().Options().Now().Add(RollbackPeriod) }
