package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// recentUse is how long a push or pull keeps an image, even if the image exceeds its budget.
const recentUse = 48 * time.Hour

// Budget describes the images under a retention rule with the key `bytes`.
//
// Sizes count each manifest and blob once.
type Budget struct {
	Rule      string    `json:"rule"`
	Limit     int64     `json:"limit"`               // the budget in bytes
	Bytes     int64     `json:"bytes"`               // the size of all images that the rule matches
	Protected int64     `json:"protected"`           // the size of the images that stay regardless of the limit
	OldestUse time.Time `json:"oldest_use,omitzero"` // the last use of the least recently used image that the budget keeps
	// Says what is damaged. The sizes are then 0, and the rule keeps everything.
	Incomplete string `json:"incomplete,omitempty"`

	// excess holds the images that do not fit. None of them had been used after cutoff.
	excess map[db.Object]bool
	cutoff time.Time
	// waiting holds the recently used images that do not fit, and until when that use keeps them.
	waiting map[db.Object]time.Time
}

// Budgets measures the budget of each retention rule that has one. It reads all tags and manifests
// in the repositories of these rules.
func (c *Collector) Budgets(ctx context.Context) (list []Budget, _ error) {
	rules := c.db.Rules()
	if rules == nil {
		return nil, nil
	}
	for _, rule := range rules.Retention {
		if rule.Bytes == 0 {
			continue
		}
		b, err := c.measureBudget(ctx, &rule)
		if err != nil {
			return nil, err
		}
		b.excess, b.waiting = nil, nil // Callers keep the result for minutes.
		list = append(list, *b)
	}
	return list, nil
}

func (c *Collector) measureBudget(ctx context.Context, rule *policy.Retention) (*Budget, error) {
	b := &Budget{Rule: rule.Name, Limit: rule.Bytes, excess: make(map[db.Object]bool), waiting: make(map[db.Object]time.Time)}
	s := &budgetScan{Collector: c, rule: rule, now: c.opt.Now(), contents: make(map[db.ShortHash]*content)}
	matched, err := s.run(ctx)
	switch {
	case kv.IsUnreadable(err), images.IsLost(err), errors.Is(err, errDamaged):
		b.Incomplete = err.Error()
	case err != nil:
		return nil, fmt.Errorf("measure the budget of the retention rule %q: %w", rule.Name, err)
	default:
		b.fill(matched, s.now)
	}
	return b, nil
}

// fill adds the protected images, and then the others, most recently used first. The first image
// that does not fit, and all that follow it, are in excess, or waiting if their use is recent.
func (b *Budget) fill(matched []*sizedManifest, now time.Time) {
	// Only a day's first pull is recorded, and a restore or import marks all images as pulled, so
	// the pushes decide the order within a day.
	day := func(m *sizedManifest) time.Time { return m.lastUse.Truncate(24 * time.Hour) }
	slices.SortStableFunc(matched, func(a, b *sizedManifest) int {
		return cmp.Or(day(b).Compare(day(a)), b.pushed.Compare(a.pushed))
	})
	for _, m := range matched {
		if m.isProtected && !m.isMisdated(now) {
			b.Protected += m.count()
		}
	}
	isRecent := func(m *sizedManifest) bool { return now.Sub(m.lastUse) < recentUse }
	for _, m := range matched {
		if m.isProtected || !isRecent(m) || m.isMisdated(now) {
			continue
		}
		b.Protected += m.count()
		if b.Protected > b.Limit {
			b.waiting[m.Object] = m.lastUse.Add(recentUse)
		}
	}
	b.Bytes = b.Protected
	for _, m := range matched {
		if !m.isMisdated(now) {
			b.Bytes += m.count()
		}
		if m.isProtected || isRecent(m) || b.Bytes <= b.Limit {
			b.OldestUse = now.Add(-max(now.Sub(m.lastUse), 0)).UTC()
			continue
		}
		b.cutoff = latest(b.cutoff, m.lastUse)
		b.excess[m.Object] = true
	}
	for _, m := range matched { // Misdated images count last, so that they displace no later build.
		b.Bytes += m.count()
	}
}

// isMisdated reports whether an image was pushed while a clock was ahead.
func (m *sizedManifest) isMisdated(now time.Time) bool {
	return m.pushed.Sub(now) > format.MaxAhead || format.IsRepaired(m.pushed)
}

// budgets holds the measurements of one pass of retention.
type budgets map[*policy.Retention]*Budget

// measureBudgets measures the budgets of the repository's rules, unless the pass has done so for an
// earlier repository. Each measurement thus precedes all deletions in its repositories.
func (r *retainer) measureBudgets(ctx context.Context) (err error) {
	for _, rule := range r.rules {
		if rule.Bytes == 0 || r.budgets[rule] != nil {
			continue
		}
		if r.budgets[rule], err = r.measureBudget(ctx, rule); err != nil {
			return err
		}
	}
	return nil
}

// exceededBudgets returns the rules into whose budgets an image does not fit. pushed is the time of
// its last push. A use since the measurement saves the image, as does a downtime. A dry run also
// returns the budgets that only wait (see budgetsWaitUntil).
func (r *retainer) exceededBudgets(ctx context.Context, d digest.Digest, pushed time.Time) (exceeded []*policy.Retention, _ error) {
	// The measurement ignores a promotion, or the promoted images would displace all others.
	if r.unusedFor(r.promoted) < recentUse && !r.isDry {
		return nil, nil
	}
	image := db.Object{Repository: r.repository, Digest: d}
	for _, rule := range r.rules {
		b := r.budgets[rule]
		if b == nil {
			continue
		}
		if _, isWaiting := b.waiting[image]; isWaiting && r.isDry {
			exceeded = append(exceeded, rule)
		}
		if !b.excess[image] {
			continue
		}
		used, err := r.lastUse(ctx, d)
		if err != nil {
			return nil, err
		}
		if r.unusedFor(latest(used, pushed)) >= r.now.Sub(b.cutoff) {
			exceeded = append(exceeded, rule)
		}
	}
	return exceeded, nil
}

// budgetsWaitUntil returns until when a recent use or promotion keeps an image that exceeds the
// budgets of the selected rules. It returns zero if none of these rules has a budget.
func (r *retainer) budgetsWaitUntil(d digest.Digest, selects func(*policy.Retention) bool) (until time.Time) {
	for _, rule := range r.rules {
		if b := r.budgets[rule]; b != nil && selects(rule) {
			until = latest(until, r.promoted.Add(recentUse), b.waiting[db.Object{Repository: r.repository, Digest: d}])
		}
	}
	return until
}
