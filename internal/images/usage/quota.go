package usage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// QuotaUsage is the usage of a quota by one repository or prefix. It includes the layers of deleted
// images until they are garbage collected.
type QuotaUsage struct {
	Rule     string `json:"rule"`
	Scope    string `json:"scope"` // a repository, or a prefix with a trailing slash
	Bytes    int64  `json:"bytes"`
	MaxBytes int64  `json:"max_bytes,omitempty"` // absent if there is no limit
	// Tags is the number of tags, including those for signatures and other attachments, such as
	// sha256-HEX.sig.
	Tags    int64 `json:"tags"`
	MaxTags int64 `json:"max_tags,omitempty"` // absent if there is no limit
	// Repositories lists the repositories that count towards the quota, sorted by name. It includes
	// those that have only deleted images.
	Repositories []string `json:"-"`
}

// Percent returns the usage as a percentage of the limit. If both bytes and tags are limited, it
// returns the higher percentage.
func (u QuotaUsage) Percent() int64 {
	percent := func(used, limit int64) int64 {
		if limit == 0 {
			return 0
		}
		return int64(100 * float64(used) / float64(limit))
	}
	return max(percent(u.Bytes, u.MaxBytes), percent(u.Tags, u.MaxTags))
}

// Quotas returns the usage of the quotas that apply to the named repository and to the repositories
// below it, sorted with the fullest quota first. An empty name selects all repositories.
func (c *Reporter) Quotas(ctx context.Context, within string) ([]QuotaUsage, error) {
	rules := c.db.Rules()
	if rules == nil || len(rules.Quotas) == 0 {
		return nil, nil
	}
	repositories, err := c.repositoriesWithBlobs(ctx)
	if err != nil {
		return nil, err
	}
	scopes, links := make(map[string]policy.Scope), make(map[string][]string)
	for _, repository := range repositories {
		for _, scope := range rules.Scopes(repository) {
			links[scope.String()] = append(links[scope.String()], repository)
			if isWithin(repository, within) {
				scopes[scope.String()] = scope
			}
		}
	}
	// Also report the quotas of prefixes that have no repositories yet.
	for _, q := range rules.Quotas {
		if q.Prefix == "" || !isWithin(q.Prefix, within) {
			continue
		}
		for _, scope := range rules.Scopes(q.Prefix) {
			if scope.Prefix {
				scopes[scope.String()] = scope
			}
		}
	}
	var list []QuotaUsage
	for name, scope := range scopes {
		usages, err := c.usageOf(ctx, &scope, links[name])
		if err != nil {
			return nil, err
		}
		list = append(list, usages...)
	}
	slices.SortFunc(list, func(a, b QuotaUsage) int {
		return cmp.Or(cmp.Compare(b.Percent(), a.Percent()), strings.Compare(a.Scope, b.Scope), strings.Compare(a.Rule, b.Rule))
	})
	return list, nil
}

// QuotasOf returns the usage of the quotas of one repository. Unlike Quotas, it reads nothing else,
// so QuotaUsage.Repositories names only that repository.
func (c *Reporter) QuotasOf(ctx context.Context, repository string) (list []QuotaUsage, err error) {
	for _, scope := range c.db.Rules().Scopes(repository) {
		usages, err := c.usageOf(ctx, &scope, []string{repository})
		if err != nil {
			return nil, err
		}
		list = append(list, usages...)
	}
	return list, nil
}

func (c *Reporter) usageOf(ctx context.Context, scope *policy.Scope, repositories []string) (list []QuotaUsage, err error) {
	used, err := c.db.QuotaUsed(ctx, scope)
	if err != nil {
		return nil, fmt.Errorf("quota of %s: %w", scope, err)
	}
	for _, q := range scope.Quotas {
		list = append(list, QuotaUsage{
			Rule: q.Name, Scope: scope.String(), Repositories: repositories,
			Bytes: used.Bytes, MaxBytes: q.Bytes, Tags: used.Tags, MaxTags: q.Tags,
		})
	}
	return list, nil
}

// QuotaUsed returns the usage of one scope of the store's quotas.
func (c *Reporter) QuotaUsed(ctx context.Context, scope *policy.Scope) (bytes, tags int64, err error) {
	used, err := c.db.QuotaUsed(ctx, scope)
	return used.Bytes, used.Tags, err
}

// isWithin reports whether a repository has the name within, or is nested below that name, as
// team/app is below team. If within is empty, every repository matches.
func isWithin(repository, within string) bool {
	return within == "" || repository == within || strings.HasPrefix(repository, within+"/")
}

// repositoriesWithBlobs lists the repositories in the catalog, plus the removed repositories whose
// blobs still await garbage collection.
func (c *Reporter) repositoriesWithBlobs(ctx context.Context) ([]string, error) {
	catalog, err := c.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	names := make(map[string]bool, catalog.Len())
	for e := range catalog.All() {
		names[e.Name] = true
	}
	unlisted := func(review db.Review) bool { return !names[review.Repository] }
	err = c.collector.EachPendingBatch(ctx, []db.ReviewKind{db.ReviewLink}, unlisted, func(reviews []db.Review) error {
		keys := make([]string, len(reviews))
		for i, review := range reviews {
			keys[i] = db.LinkKey(review.Repository, review.Digest)
		}
		links, err := c.records.ReadAll(ctx, keys...)
		for i, link := range links {
			if exists(link) {
				names[reviews[i].Repository] = true
			}
		}
		return err
	})
	return slices.Sorted(maps.Keys(names)), err
}
