package imageadmin

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// Untagged lists the untagged images of a repository. With onlyTotals, it omits Listing.Images.
func (o Operator) Untagged(ctx context.Context, selection untagged.Selection, onlyTotals bool) (*untagged.Listing, error) {
	listing, err := untagged.List(ctx, o.Store, selection)
	if err != nil {
		return nil, err
	}
	if onlyTotals {
		listing.Images = nil
	}
	return listing, o.MarkBlocked(ctx, listing.Repository, listing.Images)
}

// RemoveUntagged deletes the images that a listing has found deletable.
func (o Operator) RemoveUntagged(ctx context.Context, preview *untagged.Listing, progress Progress) (untagged.Result, error) {
	return o.CleanUp(ctx, untagged.Request{Repository: preview.Repository, DigestTagged: preview.DigestTagged, Cleanup: preview.Cleanup, Progress: progress})
}

// RestoreUntagged undoes a cleanup, by default the latest one.
func (o Operator) RestoreUntagged(ctx context.Context, repository, cleanup string, dryRun bool, progress Progress) (result untagged.Result, err error) {
	err = o.WithDryRun(dryRun, func(o Operator) (err error) {
		result, err = o.UndoCleanup(ctx, untagged.Request{Repository: repository, Cleanup: cleanup, Progress: progress})
		return err
	})
	return result, err
}

// FreedQuota describes the outcome of freeing a quota.
type FreedQuota struct {
	Quotas []usage.QuotaUsage `json:"quotas,omitempty"` // the repository's quotas afterwards
	// UnfinishedPushes describes the layers that stay, because their manifest may still arrive.
	UnfinishedPushes db.AwaitedBlobs `json:"unfinished_pushes,omitzero"`
	// Untagged describes the repository's remaining untagged images, which keep their layers.
	Untagged untagged.Amount `json:"untagged,omitzero"`
}

// Free calls FreeQuotas for one repository, and reports what still counts.
func (o Operator) Free(ctx context.Context, repository string) (FreedQuota, error) {
	done, err := o.FreeQuotas(ctx, time.Time{}, repository)
	if err != nil {
		return FreedQuota{}, err
	}
	remaining, err := untagged.Measure(ctx, o.Store, repository)
	if err != nil {
		return FreedQuota{}, err
	}
	quotas, err := usage.New(o.Store).QuotasOf(ctx, repository)
	return FreedQuota{Quotas: quotas, UnfinishedPushes: done.Awaited, Untagged: remaining[0]}, err
}
