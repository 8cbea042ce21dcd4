package db

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// quotaError returns the error for a push that would exceed a quota. The parameters used and wanted are the usage
// of the scope before and after the push.
func quotaError(scope *policy.Scope, quota *policy.Quota, used, wanted Tally) PolicyError {
	detail := fmt.Sprintf("%d of %d tags are used, and this push needs %d more; delete tags", used.Tags, quota.Tags, wanted.Tags-used.Tags)
	if quota.Bytes > 0 && wanted.Bytes > quota.Bytes && wanted.Bytes > used.Bytes {
		size := func(bytes int64) string { return humanize.IBytes(uint64(bytes)) }
		remedy := `delete images, then choose "Free space" on the web page Space (/ui/space), since deleted images count until they are garbage collected`
		if wanted.Bytes-used.Bytes > quota.Bytes {
			remedy = "ask an administrator to raise the quota"
		}
		detail = fmt.Sprintf("%s of %s are used, and this push needs %s more; %s", size(used.Bytes), size(quota.Bytes), size(wanted.Bytes-used.Bytes), remedy)
	}
	return PolicyError{Rule: quota.Name, Message: fmt.Sprintf("rule %q: quota exceeded for %s: %s", quota.Name, scope, detail)}
}

// QuotaUsed returns the usage that the next push to a scope is checked against, without the claims of pushes in
// progress. It writes nothing, so it works on a full or read-only disk: if no push has backfilled the ledger yet,
// QuotaUsed sums up the contents of the repositories in memory.
func (db *DB) QuotaUsed(ctx context.Context, scope *policy.Scope) (Tally, error) {
	ledger, err := db.records.List(ctx, LedgerList(scope))
	if err != nil {
		return Tally{}, err
	}
	used := Count(ledger, func(_, _ string) bool { return false })
	if ledger.Fence() > format.Timestamp(db.quotasSince.Load()) {
		return used, nil
	}
	counted := make(map[string]bool)
	for e := range ledger.All() {
		if e.Name != "" && e.Name[0] != LedgerRepositoryPrefix && ClaimID(e.Name) == "" {
			counted[CountKey(e.Name)] = true
		}
	}
	repositories, err := db.repositoriesOf(ctx, scope)
	if err != nil {
		return Tally{}, err
	}
	for _, repository := range repositories {
		if err := db.eachQuotaItem(ctx, repository, func(t QuotaItem, _ format.Timestamp) error {
			if key := CountKey(t.Entry()); !counted[key] {
				counted[key] = true
				if used.Bytes += t.Size; t.Kind == ItemTag {
					used.Tags++
				}
			}
			return nil
		}); err != nil {
			return Tally{}, err
		}
	}
	return used, nil
}
