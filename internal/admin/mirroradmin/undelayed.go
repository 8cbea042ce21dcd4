package mirroradmin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

// Undelayed returns a notice for each tag in waiting whose served image is blocked. Such a tag
// skips the delay, and moves to its newest waiting image at the next pull. The planned
// blocks count like stored ones.
func (o Operator) Undelayed(ctx context.Context, waiting []delay.Image, planned ...denylist.Entry) (notices []string, err error) {
	if len(waiting) == 0 {
		return nil, nil
	}
	stored, err := o.Store.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	l := stored.With(planned...)
	seen := make(map[string]bool)
	for _, i := range slices.Backward(waiting) {
		tag := i.Repository + ":" + i.Tag
		if i.Skipped || seen[tag] {
			continue
		}
		place := denylist.Place{Repository: i.Repository, Tag: i.Tag, IsCached: true}
		ofServed, servedErr := o.Store.Covering(ctx, l, place, i.Served)
		ofWaiting, waitingErr := o.Store.Covering(ctx, l, place, i.Digest)
		if err := cmp.Or(servedErr, waitingErr); err != nil {
			return nil, err
		}
		if ofServed != nil && ofWaiting == nil {
			seen[tag] = true
			notices = append(notices, fmt.Sprintf("%s will now serve %s without a delay, because its previous image is blocked; block the new image too if you distrust it", tag, i.Digest))
		}
	}
	slices.Sort(notices)
	return notices, nil
}
