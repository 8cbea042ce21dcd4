package reports

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Quota describes the usage of a quota, including deleted images that can be restored.
//
// It is a storage quota with its current usage, as the pages show it.
type Quota struct {
	usage.QuotaUsage
	// MayFree reports whether the viewer may permanently remove deleted images to make room.
	MayFree bool `json:"may_free"`
	// Untagged lists the quota's repositories that have untagged images, with the most bytes first.
	Untagged []usage.Space `json:"-"`
}

func (c *Cache) readQuotas(ctx context.Context) ([]usage.QuotaUsage, error) {
	return c.opt.Usage.Quotas(ctx, "")
}

// VisibleQuotas returns the quotas that the viewer may see. An administrator sees all of them. Any
// other viewer sees a quota if the viewer may push to a repository that it covers. This leaks
// nothing, because the error for a push that exceeds the quota reveals the same numbers.
func VisibleQuotas(all []usage.QuotaUsage, viewer *access.Viewer) (list []Quota) {
	mayPush := func(repository string) bool { return viewer.May(access.Push, repository) }
	for _, q := range all {
		if viewer.Admin || mayPush(strings.TrimSuffix(q.Scope, "/")) || slices.ContainsFunc(q.Repositories, mayPush) {
			list = append(list, Quota{QuotaUsage: q, MayFree: q.MaxBytes > 0 && slices.ContainsFunc(q.Repositories, viewer.MayFree)})
		}
	}
	return list
}

// FreeReport holds the data for a FreePlan, the confirmation page for freeing space in a quota.
type FreeReport struct {
	Quotas    []usage.QuotaUsage
	Deletions map[string]int // the number of restorable deletions of images, by repository
	Read      time.Time      // when the count began
}

// ReadFreeReport reads the quotas for the given repository or name prefix. It also counts the
// deletions of images that can still be restored, for every repository of the registry.
func (c *Cache) ReadFreeReport(ctx context.Context, within string) (report FreeReport, err error) {
	report.Read = c.opt.Now().UTC()
	if report.Quotas, err = c.opt.Usage.Quotas(ctx, within); err != nil {
		return report, err
	}
	deleted, err := c.opt.Usage.Deleted(ctx, math.MaxInt)
	report.Deletions = make(map[string]int)
	for _, d := range deleted {
		// Skip an entry that deleted only a tag. Freeing space does not make such a deletion
		// permanent, because the tag's image still exists.
		if d.Cleanup != "" {
			report.Deletions[d.Repository] += d.Manifests
		} else if d.Manifests > 0 {
			report.Deletions[d.Repository]++
		}
	}
	return report, err
}
