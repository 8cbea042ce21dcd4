package imageadmin

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// Untagged lists the untagged images of a repository. With onlyTotals, it omits Listing.Images.
func (o Operator) Untagged(ctx context.Context, repository string, onlyTotals bool) (*untagged.Listing, error) {
	listing, err := untagged.List(ctx, o.Store, repository)
	if err == nil && onlyTotals {
		listing.Images = nil
	}
	return listing, err
}

// RemoveUntagged deletes the images that a listing has found deletable.
func (o Operator) RemoveUntagged(ctx context.Context, preview *untagged.Listing, progress Progress) (untagged.Result, error) {
	request := untagged.Request{Repository: preview.Repository, Cleanup: preview.Cleanup, By: o.By, Progress: progress}
	result, err := untagged.Delete(ctx, o.Store, request)
	o.auditEach(ActionDelete, result)
	return result, err
}

// RestoreUntagged undoes a cleanup, or the latest one for "".
func (o Operator) RestoreUntagged(ctx context.Context, repository, cleanup string, dryRun bool, progress Progress) (result untagged.Result, err error) {
	err = o.withDryRun(dryRun, func(o Operator) (err error) {
		result, err = untagged.Restore(ctx, o.Store, untagged.Request{Repository: repository, Cleanup: cleanup, By: o.By, Progress: progress})
		o.auditEach(ActionUndelete, result)
		return err
	})
	return result, err
}

func (o Operator) auditEach(action string, result untagged.Result) {
	for _, d := range result.Digests {
		o.audit(action, images.ImageRef{Repository: result.Repository, Digest: d}, nil)
	}
}

// FreedQuota is the result of Free.
type FreedQuota struct {
	Quotas []usage.QuotaUsage `json:"quotas,omitempty"` // the repository's quotas afterwards
	// UnfinishedPushes describes the layers that stay, because their manifest may still arrive.
	UnfinishedPushes db.AwaitedBlobs `json:"unfinished_pushes,omitzero"`
}

// Free makes all deletions in a repository permanent, so that they no longer count towards quotas.
func (o Operator) Free(ctx context.Context, repository string) (FreedQuota, error) {
	done, err := gc.New(o.Store, gc.Options{}).FreeQuota(ctx, []string{repository})
	o.audit(ActionPurge, images.ImageRef{Repository: repository}, err)
	if err != nil {
		return FreedQuota{}, err
	}
	quotas, err := usage.New(o.Store).QuotasOf(ctx, repository)
	return FreedQuota{Quotas: quotas, UnfinishedPushes: done.Awaited}, err
}
