package gc

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A Preview shows what ApplyRetention would delete if the registry had other rules.
type Preview struct {
	// PlannedBlobs holds the sizes of blobs that manifests refer to, and that a dry run has not
	// stored. They count for budgets, and as configurations without labels.
	PlannedBlobs map[digest.Digest]int64
	// At is the time at which the rules are evaluated, as if nobody pushed or pulled until then.
	// The default is the present.
	At time.Time

	collector  *Collector
	rules      *policy.Rules
	budgets    budgets
	teams      teamsByNamespace // nil except in a Forecast
	isForecast bool
}

// PreviewRetention returns a Preview of the given rules. It does no I/O.
func (c *Collector) PreviewRetention(rules *policy.Rules) *Preview {
	return &Preview{collector: c, rules: rules, budgets: make(budgets)}
}

// Horizon returns a time by which the periods of all rules have passed for the present images, if
// nobody pushes or pulls.
func (p *Preview) Horizon() time.Time {
	opt := p.collector.opt
	longest := max(recentUse, opt.Grace)
	rules := slices.Clone(p.rules.Retention)
	for _, team := range p.teams {
		rules = append(rules, team.Rules...)
	}
	for _, rule := range rules {
		longest = max(longest, rule.Pushed, rule.Pulled, rule.Untagged)
	}
	return opt.Now().Add(longest).Add(db.PulledPrecision)
}

// Expired returns the deletions in the given repositories, including deferred ones. A budget is
// measured once for all calls, in all repositories of its rule. If the error wraps
// store.ErrSkipped, the result omits only the deletions that depend on unreadable records.
func (p *Preview) Expired(ctx context.Context, repositories []string) ([]Expired, error) {
	return p.each(ctx, repositories, (*retainer).run)
}

// ExpiredTags is like Expired, but omits untagged images. It is much faster for many tags, because
// it does not try the deletions, and so also lists a tag that a push in progress would save.
func (p *Preview) ExpiredTags(ctx context.Context, repositories []string) ([]Expired, error) {
	return p.each(ctx, repositories, (*retainer).reportExpiredTags)
}

func (r *retainer) reportExpiredTags(ctx context.Context) error {
	expired, err := r.evaluate(ctx)
	if err != nil {
		return err
	}
	for _, e := range expired {
		runs, err := r.gate().Spares(ctx, r.repository, e.Digest)
		if err != nil {
			return err
		}
		if !runs {
			r.report(e)
		}
	}
	return nil
}

// digestTagNote returns the text to append to the reason for the deletion of a manifest.
func digestTagNote(h images.Holds) string {
	if h.DigestTag == "" {
		return ""
	}
	return "; the tag " + h.DigestTag + " goes with the image"
}

// noteDigestTags applies digestTagNote to the deletions of tags that a preview does not try. It
// assumes that the tags in others are deleted too.
func (r *retainer) noteDigestTags(ctx context.Context, expired []Expired, others ...Expired) error {
	expiring := tagsOf(expired, others)
	for i, e := range expired {
		if !r.tagList.Has(images.DigestTag(e.Digest)) {
			continue
		}
		rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, e.Digest))
		if err != nil {
			return err
		}
		if !db.Visible(rec) {
			continue
		}
		h, err := r.images.Holds(ctx, images.HoldQuery{Repository: r.repository, Digest: e.Digest, Record: rec, IgnoredTags: expiring})
		if err != nil {
			return err
		}
		expired[i].Why += digestTagNote(h)
	}
	return nil
}

// canOmitDeletion reports whether a preview's result is the same if it does not try to delete a
// manifest. That is true if the gate permits it, and it keeps no child and no attachment.
func (r *retainer) canOmitDeletion(ctx context.Context, d digest.Digest, rec *format.Record) (bool, error) {
	if !r.onlyReports || slices.ContainsFunc(images.AttachedTags(d), r.tagList.Has) {
		return false, nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return false, err
	}
	if db.IsIndex(m.MediaType) {
		return false, nil
	}
	referrers, err := r.records.SalvageList(ctx, db.ReferrersList(r.repository, d))
	if err != nil {
		return false, err
	}
	runs, err := r.gate().Spares(ctx, r.repository, d)
	return err == nil && !runs && referrers.Empty(), err
}

// each calls apply for the repositories that have rules, and collects what it reports or defers.
func (p *Preview) each(ctx context.Context, repositories []string, apply func(*retainer, context.Context) error) (expired []Expired, err error) {
	c := p.collector
	_ = c.images.StorePulls(ctx) // As in a dry run, the pulls of the last second are optional.
	err = c.dryRun(func(scratch *Collector) error {
		scratch.images.SetRules(p.rules)
		scratch.plannedBlobs = p.PlannedBlobs
		scratch.isForecast = p.isForecast
		if !p.At.IsZero() {
			later := *scratch.opt
			later.Now = func() time.Time { return p.At }
			scratch.opt = &later
		}
		hasBudget := p.rules != nil && slices.ContainsFunc(p.rules.Retention, func(rule policy.Retention) bool { return rule.HasBudget() })
		var skips store.Skips
		for _, name := range repositories {
			r := &retainer{Collector: scratch, repository: name, rules: p.rules.Retained(name), team: p.teams.of(name), budgets: p.budgets, now: scratch.opt.Now()}
			r.onlyReports = !hasBudget && policy.Untagged(r.rules) == nil
			r.report = func(e Expired) { expired = append(expired, e) }
			if len(r.rules) == 0 && r.team == nil {
				continue
			}
			if err := skips.Tolerate(apply(r, kv.UseReserve(ctx))); err != nil {
				return err
			}
			expired = append(expired, r.deferred...)
		}
		for _, b := range p.budgets {
			if b.Incomplete != "" {
				return fmt.Errorf("%w: %s", store.ErrSkipped, b.Incomplete)
			}
		}
		return skips.Err()
	})
	return expired, err
}
