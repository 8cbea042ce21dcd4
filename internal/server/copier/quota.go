package copier

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// maxQuotaItems limits the memory and the reads of a quota's check. The pushes check the rest.
const maxQuotaItems = 10_000

// quotaItems is a set of blobs, manifests, and tags of one repository.
type quotaItems map[db.QuotaItem]bool

// addTo adds everything that the plan writes, with the sizes in the store. A descriptor's size can
// be wrong in an imported manifest.
func (p *plan) addTo(ctx context.Context, items quotaItems) error {
	to := p.Destination.Repository
	for _, next := range p.pushes {
		items[db.QuotaItem{Kind: db.ItemManifest, Repository: to, Digest: next.manifest.Digest, Size: int64(len(next.manifest.Content))}] = true
		if next.tag != "" {
			items[db.QuotaItem{Kind: db.ItemTag, Repository: to, Tag: next.tag}] = true
		}
		for _, r := range next.blobs {
			if len(items) >= maxQuotaItems {
				return nil
			}
			blob, err := p.store.Blob(ctx, p.Source.Repository, r.Digest)
			if errors.Is(err, images.ErrBlobUnknown) {
				continue // It is a foreign layer, or its mount reports it.
			}
			if err != nil {
				return err
			}
			items[db.QuotaItem{Kind: db.ItemBlob, Repository: to, Digest: r.Digest, Size: blob.Size}] = true
		}
	}
	return nil
}

// checkQuota fails with an *images.PolicyError if the copy does not fit. Mounting its layers one by
// one would leave those that fit, and they would block other pushes until they are collected.
func (p *plan) checkQuota(ctx context.Context) error {
	if p.result.Unchanged || len(p.store.Rules().Scopes(p.Destination.Repository)) == 0 {
		return nil
	}
	items := make(quotaItems)
	if err := p.addTo(ctx, items); err != nil {
		return err
	}
	list := slices.Collect(maps.Keys(items))
	if p.DryRun { // A crash would leave a claim behind.
		return p.store.CheckQuota(ctx, p.Destination.Repository, list, nil)
	}
	return p.store.TryClaim(ctx, p.Destination.Repository, list)
}

// CheckQuota fails with an *images.PolicyError if several copies to one repository do not fit
// together. It previews each copy, leaves out those that would fail for another reason, and claims
// nothing.
func (c *Copier) CheckQuota(caller *http.Request, repository string, requests []Request) error {
	if len(c.Images.Rules().Scopes(repository)) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(caller.Context(), Timeout)
	defer cancel()
	api := client{handler: c.API, prefix: c.Prefix, caller: caller}
	if err := api.checkPush(ctx, repository); err != nil {
		return err
	}
	items := make(quotaItems)
	for _, request := range requests {
		request.DryRun = true
		p := c.newPlan(caller, request)
		if p.prepare(ctx) != nil {
			continue
		}
		if err := p.addTo(ctx, items); err != nil {
			return err
		}
	}
	return c.Images.CheckQuota(ctx, repository, slices.Collect(maps.Keys(items)), nil)
}
