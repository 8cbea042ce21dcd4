package running

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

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
