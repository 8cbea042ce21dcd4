package gc

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// FreeQuota permanently removes the deleted images of some repositories, including those that
// retention rules deleted, so that their layers no longer count towards quotas. Deleted images of
// other repositories remain restorable. Content that no other repository needs goes to the trash.
// FreeQuota fails with *db.PolicyError unless each repository has a quota that limits bytes. Every
// group must be reachable. The call can be repeated after an interruption. Unless before is
// zero, images that were deleted after that time remain restorable too.
func (c *Collector) FreeQuota(ctx context.Context, repositories []string, before time.Time) (Result, error) {
	r := c.newCollection(freeingQuota)
	r.before = before
	r.repositories = make(map[string]bool)
	for _, repository := range repositories {
		if !slices.ContainsFunc(c.db.Rules().Scopes(repository), limitsBytes) {
			return r.Result, &db.PolicyError{Message: repository + " has no quota of bytes; its deleted images are removed automatically"}
		}
		r.repositories[repository] = true
	}
	ctx = kv.Reclaim(ctx)
	if err := c.records.VerifyBalanced(ctx); err != nil {
		return r.Result, fmt.Errorf("cannot free quota: %w", err)
	}
	err := r.collectNow(ctx)
	return r.Result, err
}

func limitsBytes(scope policy.Scope) bool {
	return slices.ContainsFunc(scope.Quotas, func(q *policy.Quota) bool { return q.Bytes > 0 })
}
