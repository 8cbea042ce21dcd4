package db

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// refusal describes a request for space (a Claim) that was refused because it exceeds a quota.
type refusal struct {
	scope        *policy.Scope
	quota        *policy.Quota
	used, wanted Tally // the usage of the scope without and with the claim
	definitive   bool  // the claim would exceed the quota even without the claims of other pushes
	undo         bool  // the claim is for an undelete
}

func (r *refusal) Error() string { return "quota exceeded" }

// CheckQuota predicts whether items fit into the quotas of a repository, and fails with
// *PolicyError if not. It reserves nothing, and ignores claims. expected lists other items, of any
// repository, that count as if they were stored.
func (db *DB) CheckQuota(ctx context.Context, repository string, items, expected []QuotaItem) error {
	for _, scope := range db.Rules().Scopes(repository) {
		refused, err := db.predictRefusal(ctx, &scope, items, expected)
		if err != nil {
			return err
		}
		if refused == nil {
			continue
		}
		// The ledger may overcount, so verify the refusal as that of a claim.
		if err := db.Reconcile(ctx, &scope); err != nil {
			return err
		}
		refused, err = db.predictRefusal(ctx, &scope, items, expected)
		if err != nil {
			return err
		}
		if refused != nil {
			return db.quotaError(ctx, refused)
		}
	}
	return nil
}

func (db *DB) predictRefusal(ctx context.Context, scope *policy.Scope, items, expected []QuotaItem) (*refusal, error) {
	ledger, err := db.openLedger(ctx, scope)
	if err != nil {
		return nil, err
	}
	r := &refusal{scope: scope}
	err = db.ledgers.refresh(ctx, ledger, func(t *totals) {
		r.used = t.with(sizesIn(scope, expected))
		r.wanted = t.with(sizesIn(scope, slices.Concat(expected, items)))
	})
	if err != nil {
		return nil, err
	}
	r.quota = exceededByGrowth(scope, r.used, r.wanted)
	if r.quota == nil {
		return nil, nil
	}
	return r, nil
}

// exceededByGrowth returns the quota that the usage after exceeds, or nil. It ignores the limit on
// bytes if they have not grown since before, and likewise the limit on tags.
func exceededByGrowth(scope *policy.Scope, before, after Tally) *policy.Quota {
	if after.Bytes <= before.Bytes {
		after.Bytes = 0
	}
	if after.Tags <= before.Tags {
		after.Tags = 0
	}
	return scope.Exceeded(after.Bytes, after.Tags)
}

// sizesIn returns the sizes of the items that belong to a scope, by their CountKey.
func sizesIn(scope *policy.Scope, items []QuotaItem) map[string]int64 {
	sizes := make(map[string]int64)
	for _, item := range items {
		if scope.Has(item.Repository) {
			key := CountKey(item.Entry())
			sizes[key] = max(sizes[key], item.Size)
		}
	}
	return sizes
}

// quotaError returns the error for the client of a refused push or undelete.
func (db *DB) quotaError(ctx context.Context, r *refusal) *PolicyError {
	request := "push"
	if r.undo {
		request = "restoration"
	}
	detail := fmt.Sprintf("%d of %d tags are used, and this %s needs %d more; delete tags", r.used.Tags, r.quota.Tags, request, r.wanted.Tags-r.used.Tags)
	if needed := r.wanted.Bytes - r.used.Bytes; r.quota.Bytes > 0 && r.wanted.Bytes > r.quota.Bytes && needed > 0 {
		detail = fmt.Sprintf("%s of %s are used, and this %s needs %s more; %s",
			formatSize(r.used.Bytes), formatSize(r.quota.Bytes), request, formatSize(needed), db.spaceRemedy(ctx, r))
	}
	return &PolicyError{
		Rule:      r.quota.Name,
		Scope:     r.scope.String(),
		Message:   fmt.Sprintf("rule %q: quota exceeded for %s: %s", r.quota.Name, r.scope, detail),
		QuotaFull: r.quota.Bytes == 0 || r.wanted.Bytes-r.used.Bytes <= r.quota.Bytes,
	}
}

// spaceRemedy returns advice for the error message on how to make room for a push that exceeds a
// quota of bytes.
func (db *DB) spaceRemedy(ctx context.Context, r *refusal) string {
	const (
		raise   = "ask an administrator to raise the quota"
		free    = `choose "Free space" on the web page /ui/space`
		command = `"elliptics-registry rm URL REPOSITORY --untagged --free"`
		remove  = "overwritten (untagged) and deleted images count too, so delete images and " + free + ", or run " + command
	)
	needed := r.wanted.Bytes - r.used.Bytes
	if r.undo || needed > r.quota.Bytes { // Freeing space would destroy what an undelete wants back.
		return raise
	}
	awaited, err := db.awaitedIn(ctx, r.scope)
	if err != nil || awaited.Bytes == 0 {
		// If the lookup failed, give the general advice, without mentioning unfinished pushes.
		return remove
	}
	sooner := "delete images first, or run " + command
	if awaited.Bytes+needed > r.quota.Bytes {
		// The blobs of unfinished pushes and this push together exceed the quota, so deleting
		// images would not help.
		sooner = raise
	} else if awaited.Bytes < r.wanted.Bytes-r.quota.Bytes {
		return remove // Waiting would not make enough room.
	}
	return fmt.Sprintf("%s belong to unfinished pushes: to remove them, wait until %s and %s; to make room sooner, %s",
		formatSize(awaited.Bytes), awaited.Until.Format(time.RFC3339), free, sooner)
}

func formatSize(bytes int64) string { return humanize.IBytes(uint64(bytes)) }
