package apiclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
)

// Untagged lists the untagged images of a repository. With onlyTotals, it omits Listing.Images.
func (c Commands) Untagged(ctx context.Context, selection untagged.Selection, onlyTotals bool) (*untagged.Listing, error) {
	repository := selection.Repository
	query := url.Values{"n": {"1000"}}
	if selection.DigestTagged {
		query.Set("digest_tagged", "true")
	}
	all := []untagged.Image{}
	seen := make(map[digest.Digest]bool) // A concurrent push moves images to the next page.
	for n := 1; ; n++ {
		var page struct {
			untagged.Listing
			Pages     int  `json:"pages"`
			MayDelete bool `json:"may_delete"`
		}
		query.Set("page", strconv.Itoa(n))
		err := c.client.call(ctx, "untagged/"+repository, query, nil, &page)
		if Code(err) == apicode.NotFound {
			return nil, fmt.Errorf("%s: %w", repository, images.ErrNameUnknown)
		}
		if err != nil {
			return nil, err
		}
		for _, image := range page.Images {
			if !onlyTotals && !seen[image.Digest] {
				seen[image.Digest] = true
				all = append(all, image)
			}
		}
		if onlyTotals || n >= page.Pages {
			page.Images = all
			if !page.MayDelete {
				page.Refused = cmp.Or(page.Refused, "the registry does not let this login delete from "+repository)
			}
			return &page.Listing, nil
		}
	}
}

// RemoveUntagged deletes the images that a listing has found deletable.
func (c Commands) RemoveUntagged(ctx context.Context, preview *untagged.Listing, progress imageadmin.Progress) (untagged.Result, error) {
	request := ops.CleanupRequest{Repository: preview.Repository, DigestTagged: preview.DigestTagged, Cleanup: preview.Cleanup}
	return c.runSteps(ctx, ops.RemoveUntagged, request, progress)
}

// RestoreUntagged undoes a cleanup, or the latest one for "". It supports no dry run.
func (c Commands) RestoreUntagged(ctx context.Context, repository, cleanup string, dryRun bool, progress imageadmin.Progress) (untagged.Result, error) {
	if dryRun {
		err := errors.New("--untagged --dry-run does not work with a URL; the web page Deleted lists the cleanups")
		return untagged.Result{}, imageadmin.Error{Kind: imageadmin.Invalid, Err: err}
	}
	return c.runSteps(ctx, ops.RestoreUntagged, ops.CleanupRequest{Repository: repository, Cleanup: cleanup}, progress)
}

// runSteps repeats a request until no images are left, and returns the sum of the results.
func (c Commands) runSteps(
	ctx context.Context, op ops.Op[ops.CleanupRequest, untagged.Result], request ops.CleanupRequest, progress imageadmin.Progress,
) (sum untagged.Result, err error) {
	for {
		step, err := Do(ctx, c.client, op, request)
		if err != nil {
			return sum, err
		}
		step.Digests = append(sum.Digests, step.Digests...)
		slices.Sort(step.Digests)
		step.Bytes += sum.Bytes
		step.Until = cmp.Or(sum.Until, step.Until) // The first images expire first.
		sum = step
		progress(len(sum.Digests), len(sum.Digests)+sum.Left)
		if sum.Left == 0 {
			return sum, nil
		}
		request.Cleanup = sum.Cleanup
	}
}

// Free makes all deletions in a repository permanent.
func (c Commands) Free(ctx context.Context, repository string) (imageadmin.FreedQuota, error) {
	return Do(ctx, c.client, ops.Free, ops.FreeRequest{Repository: repository})
}
