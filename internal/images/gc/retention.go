package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/withdrawn"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Expired describes a tag or an untagged image that a retention rule deletes.
type Expired struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	Rule       string        `json:"rule"`
	Why        string        `json:"why"`
	NotBefore  time.Time     `json:"not_before,omitzero"` // the earliest time of a deletion that only waits for a timer

	isOfTeam bool // only a team's rules expire the tag
	isUnused bool // a pull would have saved the image
	fate     fate // set only in a forecast
}

// IsDeferred reports whether the deletion only waits for a timer. Only dry runs report such
// deletions.
func (e *Expired) IsDeferred() bool { return !e.NotBefore.IsZero() }

// User returns the user name that tag histories record for the rule's deletions.
func (e *Expired) User() string { return db.RuleActor(e.Rule) }

func (e *Expired) String() string {
	name := e.Repository + "@" + string(e.Digest)
	if e.Tag != "" {
		name = e.Repository + ":" + e.Tag
	}
	return fmt.Sprintf("%s (rule %q: %s)", name, e.Rule, e.Why)
}

// ApplyRetention deletes the tags and manifests that the retention rules do not keep, and calls
// report for each of them. Deleted images can be restored within the grace period.
//
// ApplyRetention reads the lists of every repository that has rules. It deletes nothing unless all
// groups answer. A dry run discards its changes, and needs only a majority of the groups. It ends
// by reporting the deferred deletions.
func (c *Collector) ApplyRetention(ctx context.Context, dry bool, report func(Expired)) error {
	if !dry {
		if err := c.awaitPulls(ctx); err != nil {
			return err
		}
		return c.retainUnlessPaused(ctx, report)
	}
	// Store the pull times that this process still holds in memory. Ignore an error, because a dry
	// run is still useful without the pulls of the last second.
	_ = c.images.StorePulls(ctx)
	return c.dryRun(func(scratch *Collector) error { return scratch.retain(ctx, scratch.records.List, report) })
}

// awaitPulls makes sure that the times of all pulls that have already finished are in the storage.
// It does nothing unless a retention rule depends on pull times.
func (c *Collector) awaitPulls(ctx context.Context) error {
	if !c.dependsOnPulls() {
		return nil
	}
	if c.background.AwaitPulls {
		if err := sleep.For(ctx, 2*storePullsInterval); err != nil {
			return err
		}
	}
	return c.images.StorePulls(ctx)
}

// mayHaveRules reports whether there may be any retention rule. It does no I/O.
func (c *Collector) mayHaveRules() bool {
	rules := c.db.Rules()
	return c.appliesTeamRules() || (rules != nil && len(rules.Retention) > 0)
}

// dependsOnPulls reports whether a retention rule may depend on pull times. It does no I/O.
func (c *Collector) dependsOnPulls() bool {
	rules := c.db.Rules()
	usesPulls := func(r policy.Retention) bool { return r.Pulled > 0 || r.Untagged > 0 || r.Bytes > 0 }
	return c.appliesTeamRules() || (rules != nil && slices.ContainsFunc(rules.Retention, usesPulls))
}

// retainEverywhere applies the retention rules. It deletes nothing unless every group answers.
func (c *Collector) retainEverywhere(ctx context.Context, report func(Expired)) error {
	return c.retain(ctx, func(ctx context.Context, name string) (*store.List, error) {
		if err := c.records.CheckHealthy(ctx); err != nil {
			return nil, err
		}
		list, err := c.records.ListEverywhere(ctx, name)
		// If every group has answered but a replica of the list is unreadable, fall back to a
		// majority read.
		if kv.IsUnreadable(err) {
			return c.records.List(ctx, name)
		}
		return list, err
	}, report)
}

// retain applies the rules to the repositories in the catalog, which it reads with readList.
func (c *Collector) retain(ctx context.Context, readList func(context.Context, string) (*store.List, error), report func(Expired)) error {
	ctx = kv.UseReserve(ctx)
	if c.opt.Origin != "" {
		if err := c.images.CheckOrigin(ctx); err != nil {
			return err
		}
	}
	if !c.mayHaveRules() {
		return nil
	}
	if err := c.records.CheckComplete(ctx); err != nil {
		return err
	}
	var skips store.Skips
	repositories, err := readList(ctx, db.CatalogList)
	if errors.Is(err, store.ErrListDamaged) { // Only the unlisted repositories are skipped.
		_ = skips.Tolerate(err)
		repositories, err = c.records.SalvageList(ctx, db.CatalogList)
	}
	if err != nil {
		return err
	}
	downSince, err := c.recentDowntime(ctx)
	if err != nil {
		return err
	}
	teams, err := c.readTeamRules(ctx)
	if skips.Tolerate(err) != nil {
		return err
	}
	vanished, err := c.vanishedImages(ctx)
	if err != nil {
		return err
	}
	var deferred []Expired
	measured := make(budgets)
	for e := range repositories.All() {
		r := &retainer{Collector: c, repository: e.Name, team: teams.of(e.Name), budgets: measured, report: report, downSince: downSince, vanished: vanished}
		if err := r.runWithCurrentRules(ctx); err != nil {
			err = fmt.Errorf("retention in %s: %w", e.Name, err)
			if skips.Tolerate(err) != nil {
				return err
			}
		}
		deferred = append(deferred, r.deferred...)
	}
	for _, e := range deferred {
		report(e)
	}
	return skips.Err()
}

// vanishedImages returns the images that proxy.ttl spares, because the proxy may hold their last
// copy. It returns nil in any other registry.
func (c *Collector) vanishedImages(ctx context.Context) (map[images.ImageRef]bool, error) {
	if c.opt.Origin == "" {
		return nil, nil
	}
	marks, err := withdrawn.Read(ctx, c.images, false)
	if err != nil {
		return nil, err
	}
	return marks.Protected(ctx)
}

// retainer applies retention rules to a repository. Its guarantees are described in
// docs/reference/retention.md.
type retainer struct {
	*Collector
	repository string
	rules      []*policy.Retention
	team       *TeamRules // nil unless a team has rules for the repository
	budgets    budgets
	report     func(Expired)
	deferred   []Expired // filled only in a dry run
	now        time.Time
	downSince  time.Time // the result of recentDowntime
	starts     time.Time // the rules delete no tag before this time
	owner      images.Owner
	promoted   time.Time // zero unless the repository is promoted
	tagList    *store.List
	pulled     *images.PullTimes
	tags       map[string]*candidate    // the candidates, by tag name
	runGate    *images.Gate             // nil until the first call of gate
	policy     *policy.Rules            // the source of rules; nil in a preview
	vanished   map[images.ImageRef]bool // the result of vanishedImages
	// onlyReports means that this is a preview in which neither a budget nor a rule for untagged
	// manifests reads what the deletions of tags have changed.
	onlyReports bool
}

// candidate is a tag that a retention rule applies to. It records the tag's state at the time when
// the rules were evaluated.
type candidate struct {
	db.TagChange           // Digest is "" if the tag list has an entry for the tag, but the tag does not exist
	pushed       time.Time // the time of the last push, even if that push did not change the manifest
	rank         time.Time // pushed, or the original push of an imported tag; it only orders tags
	imported     time.Time // when the tag was imported from Distribution's volume, or zero
	returned     time.Time // when an import brought the expired tag back, or zero; it only restarts periods
	isImported   bool      // see the function isImported
}

// usedAt returns the time from which the period "pulled" counts.
func (c *candidate) usedAt(pulled, promoted time.Time) time.Time {
	return latest(pulled, c.pushed, c.imported, c.returned, promoted)
}

// evaluate reads the repository, and returns the tags that r.rules expire.
func (r *retainer) evaluate(ctx context.Context) (expired []Expired, err error) {
	if err := r.measureBudgets(ctx); err != nil {
		return nil, err
	}
	if err := r.readOwner(ctx); err != nil {
		return nil, err
	}
	if r.pulled, err = r.images.PullTimes(ctx, r.repository); err != nil {
		return nil, err
	}
	if r.tagList, err = r.records.List(ctx, db.TagsList(r.repository)); err != nil {
		return nil, err
	}
	return r.expiredTags(ctx)
}

// readOwner sets r.owner and r.promoted. Until a promotion, this registry cannot see the
// pulls from the source, so every image counts as pulled at that time.
func (r *retainer) readOwner(ctx context.Context) error {
	owner, err := r.images.Owner(ctx, r.repository)
	r.owner = owner
	r.promoted = r.clock.Cached().Corrected(owner.PromotedAt())
	if owner.IsDamaged() { // The promotion may have just happened.
		r.promoted = r.now
	}
	if err != nil {
		return err
	}
	return r.images.RequireTeamRules(ctx, r.repository, owner.Followed())
}

func (r *retainer) run(ctx context.Context) error {
	expired, err := r.evaluate(ctx)
	if err != nil {
		return err
	}
	if expired, err = r.addExpiredByTeam(ctx, expired); err != nil {
		return err
	}
	byDigest := make(map[digest.Digest][]Expired)
	for _, e := range expired {
		byDigest[e.Digest] = append(byDigest[e.Digest], e)
	}
	for _, e := range expired { // oldest first; each manifest is handled with all its expired tags
		tags, err := r.withoutStopped(ctx, byDigest[e.Digest])
		if err != nil {
			return err
		}
		delete(byDigest, e.Digest)
		if len(tags) == 0 {
			continue
		}
		if err := r.expire(ctx, e.Digest, tags); err != nil {
			return err
		}
	}
	if err := r.noteDigestTags(ctx, r.deferred); err != nil {
		return err
	}
	return r.deleteUntagged(ctx)
}

// maxConcurrentTags limits how many tags are read at the same time.
const maxConcurrentTags = 16

// mayDelete reports whether a rule applies to a tag. It is false for immutable and attached tags,
// so these do not count towards the number of newest tags that a rule keeps.
func (r *retainer) mayDelete(tag string) bool {
	applies := slices.ContainsFunc(r.rules, func(rule *policy.Retention) bool { return rule.AppliesTo(tag) })
	return applies && images.AttachedTo(tag) == "" && !r.images.Immutable(r.repository, tag)
}

// hasOldTag reports whether any tag is old enough to expire. If not, their ranks do not matter.
func (r *retainer) hasOldTag() bool {
	for e := range r.tagList.All() {
		age := max(r.now.Sub(db.TagSet(e)), 0)
		if !policy.IsKeptByAge(r.rules, e.Name, age) && r.mayDelete(e.Name) {
			return true
		}
	}
	return false
}

// readCandidates fills r.tags with the tags that the retention rules may delete.
func (r *retainer) readCandidates(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentTags)
	for e := range r.tagList.All() {
		if !r.mayDelete(e.Name) || policy.IsTooYoung(r.rules, e.Name, r.now.Sub(db.TagSet(e))) {
			continue
		}
		c := new(candidate)
		r.tags[e.Name] = c
		g.Go(func() error {
			t, err := r.db.ReadTag(ctx, r.repository, e.Name)
			if err != nil {
				return err
			}
			if t.Digest == "" {
				return nil
			}
			pushed, err := r.db.LastPush(ctx, r.repository, t.Name, t.TagChange)
			t = t.WithConversion(pushed)
			*c = candidate{TagChange: t.TagChange, pushed: latest(db.TagSet(e), pushed), imported: importTime(t), returned: t.ReturnedAt(t.Digest)}
			if !c.imported.IsZero() && !pushed.IsZero() {
				c.pushed = pushed // After an undelete, the tag list has the time of the import.
			}
			if format.IsRepaired(pushed) { // A repair changes timestamps, but no times inside values.
				c.pushed = pushed
				c.Set = t.Record.Mtime.Time()
			}
			c.rank = t.RankOf(t.Digest, c.pushed)
			c.isImported = isImported(t)
			return err
		})
	}
	return g.Wait()
}

func importTime(t *db.Tag) time.Time {
	switch images.ByDistribution {
	case t.By:
		return t.Set
	case t.Pusher(): // The tag has since been deleted and restored.
		return t.SetBefore(t.Digest)
	}
	return time.Time{}
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// expiredTags returns the tags that no rule keeps, oldest first. A tag's age counts from its last
// push. An undelete does not reset that age, because the restored tag would otherwise displace a
// newer tag under a rule that keeps the newest N tags.
func (r *retainer) expiredTags(ctx context.Context) (expired []Expired, err error) {
	r.tags = make(map[string]*candidate)
	if !r.hasOldTag() {
		return nil, nil
	}
	if err := r.readCandidates(ctx); err != nil {
		return nil, err
	}
	clock := r.clock.Cached()
	var tags []policy.Tag
	for name, c := range r.tags {
		// A tag from the future has an unknown age, so it neither expires nor displaces other tags.
		if c.Digest == "" || c.pushed.Sub(r.now) > format.MaxAhead {
			continue
		}
		isMisdated := c.imported.IsZero() && format.IsRepaired(c.pushed)
		exceeded, err := r.exceededBudgets(ctx, c.Digest, c.rank)
		if err != nil {
			return nil, err
		}
		// Like an import, a corrected clock changes the age of a tag, but not its rank.
		arrived := clock.Corrected(latest(c.pushed, c.imported, c.returned))
		tags = append(tags, policy.Tag{Name: name, Image: string(c.Digest), Pushed: c.rank, Imported: arrived, IsMisdated: isMisdated, OverBudget: exceeded})
	}
	selected, err := r.spareNewestReleases(ctx, tags, policy.Expire(r.rules, tags, r.now))
	if err != nil {
		return nil, err
	}
	for _, e := range selected {
		c := r.tags[e.Name]
		deletion := Expired{Repository: r.repository, Tag: e.Name, Digest: c.Digest, Rule: e.Rule, Why: e.Why}
		deletion.isUnused = e.Pulled > 0 || len(e.OverBudget) > 0
		var pulled time.Time
		forecastsUse := r.isForecast && (deletion.isUnused || c.isImported)
		if e.Pulled > 0 || forecastsUse {
			if pulled, err = r.lastUse(ctx, c.Digest); err != nil {
				return nil, err
			}
		}
		if e.Pulled > 0 && r.unusedFor(c.usedAt(pulled, r.promoted)) < e.Pulled {
			continue
		}
		due := r.starts
		due = latest(due, r.budgetsWaitUntil(c.Digest, func(rule *policy.Retention) bool { return rule.AppliesTo(e.Name) }))
		// The measurement ignores the arrival of a dated tag, which would displace all others.
		if len(e.OverBudget) > 0 && c.rank.Equal(c.Rank) {
			due = latest(due, e.Imported.Add(recentUse))
		}
		// A tag that arrived after its last known push has been undeleted, copied, or converted, or
		// has changed since the tag list was read. Keep it for one grace period from that change.
		if arrived := c.Arrived(); arrived.After(c.rank) {
			due = latest(due, arrived.Add(r.opt.Grace))
		}
		switch {
		case r.isForecast:
			err = r.foreseeTag(ctx, e, deletion, due, pulled)
		case r.now.Before(due):
			err = r.deferUntil(ctx, due, deletion)
		default:
			expired = append(expired, deletion)
		}
		if err != nil {
			return nil, err
		}
	}
	return expired, nil
}

// deferUntil lets a dry run report a deletion that is not due yet.
func (r *retainer) deferUntil(ctx context.Context, due time.Time, e Expired) error {
	if !r.isDry {
		return nil
	}
	isSpared, err := r.spares(ctx, e.Digest)
	if err != nil {
		return err
	}
	if isSpared {
		return nil
	}
	e.NotBefore = due.UTC().Truncate(time.Second)
	r.deferred = append(r.deferred, e)
	return nil
}

// spares reports whether an image keeps its tags because it is running, or has vanished upstream.
func (r *retainer) spares(ctx context.Context, d digest.Digest) (bool, error) {
	if r.vanished[images.ImageRef{Repository: r.repository, Digest: d}] {
		return true, nil
	}
	return r.gate().Spares(ctx, r.repository, d)
}

// unusedFor returns how long clients have not used an image, without a recent downtime.
func (r *retainer) unusedFor(lastUse time.Time) time.Duration {
	return cmp.Or(r.downSince, r.now).Sub(lastUse)
}

// lastUse returns the latest time at which a manifest may have been pulled, or pushed by digest.
func (r *retainer) lastUse(ctx context.Context, d digest.Digest) (time.Time, error) {
	rec, err := r.records.Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil {
		return time.Time{}, err
	}
	backrefs, err := r.records.List(ctx, db.BackrefList(r.repository, d))
	if err != nil {
		return time.Time{}, err
	}
	pulled, err := r.lastPull(ctx, d)
	return latest(pulled, images.Repushed(rec, backrefs).Time()), err
}

// lastPull returns an upper bound for the time of a manifest's last pull, because pull times are
// recorded only approximately. It returns the zero time if the manifest was never pulled.
func (r *retainer) lastPull(ctx context.Context, d digest.Digest) (time.Time, error) {
	if r.pulled.Damaged() {
		// The damaged list of pull times may have lost a pull of this manifest, so assume that the
		// manifest was pulled just now.
		return r.now, nil
	}
	last, err := r.pulled.OfImage(ctx, d)
	if err != nil {
		return time.Time{}, err
	}
	if last.IsZero() {
		return time.Time{}, nil
	}
	return last.Add(db.PulledPrecision), nil
}
