package mirroradmin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// Undelayed returns a notice for each tag in waiting whose served image is blocked. Such a tag
// skips the delay, and moves to its newest waiting image at the next pull.
func (o Operator) Undelayed(ctx context.Context, waiting []delay.Image) (notices []string, err error) {
	undelayed, err := o.undelayed(ctx, waiting)
	for _, i := range undelayed {
		notices = append(notices, DescribeUndelayed(i))
	}
	slices.Sort(notices)
	return notices, err
}

// DescribeUndelayed returns the notice for a waiting image that skips its delay.
func DescribeUndelayed(i delay.Image) string {
	return fmt.Sprintf("%s:%s will now serve %s without a delay, because its previous image is blocked; block the new image too if you distrust it", i.Repository, i.Tag, i.Digest)
}

// EndedDelays returns the waiting images that will skip their delay because of the planned entries.
func (o Operator) EndedDelays(ctx context.Context, planned ...denylist.Entry) ([]delay.Image, error) {
	if o.Delayed == nil {
		return nil, nil
	}
	waiting, err := o.Delayed.Waiting(ctx, "")
	if err != nil {
		return nil, err
	}
	before, err := o.undelayed(ctx, waiting)
	if err != nil {
		return nil, err
	}
	after, err := o.undelayed(ctx, waiting, planned...)
	return slices.DeleteFunc(after, func(i delay.Image) bool { return slices.Contains(before, i) }), err
}

func (o Operator) undelayed(ctx context.Context, waiting []delay.Image, planned ...denylist.Entry) (undelayed []delay.Image, _ error) {
	if len(waiting) == 0 {
		return nil, nil
	}
	stored, err := o.Store.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	l := stored.With(planned...)
	seen := make(map[denylist.Place]bool)
	for _, i := range slices.Backward(waiting) {
		place := denylist.Place{Repository: i.Repository, Tag: i.Tag, IsCached: true}
		if i.Skipped || seen[place] {
			continue
		}
		ofServed, servedErr := o.Store.Judge(l).OfDigest(ctx, place, i.Served)
		ofWaiting, waitingErr := o.Store.Judge(l).OfDigest(ctx, place, i.Digest)
		if err := cmp.Or(servedErr, waitingErr); err != nil {
			return nil, err
		}
		if ofServed != nil && ofWaiting == nil {
			seen[place] = true
			undelayed = append(undelayed, i)
		}
	}
	return undelayed, nil
}

// delayConcerns describes the delays that the block of an image in the cache would end.
func (o Operator) delayConcerns(ctx context.Context, image images.ImageRef) (concerns []string) {
	if o.Delayed == nil {
		return nil
	}
	planned, err := mirror.PlanBlock(ctx, o.Store, image)
	if err == nil {
		err = o.Store.AddBlockedParts(ctx, &planned)
	}
	var ended []delay.Image
	if err == nil {
		ended, err = o.EndedDelays(ctx, planned)
	}
	if err != nil {
		return []string{"cannot check whether a tag will now serve its waiting image without a delay: " + err.Error()}
	}
	for _, i := range ended {
		if i.Repository == image.Repository {
			concerns = append(concerns, DescribeUndelayed(i))
		} else { // The user may not be allowed to see its name.
			concerns = append(concerns, `a tag of another repository will now serve its waiting image without a delay; see "mirror waiting"`)
		}
	}
	slices.Sort(concerns)
	return slices.Compact(concerns)
}
