package gc

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A Forecast finds what retention will delete if nobody pushes or pulls any more. It is a preview
// at a time when all periods have ended, in which every deletion is deferred to its own date.
type Forecast struct {
	preview *Preview
	starts  time.Time // no deletion is earlier
	// DueBytes is the size of the deletions that Run has omitted because they are due now.
	DueBytes int64
	// OmitsSizes leaves all sizes 0, which saves reading every manifest and layer record.
	OmitsSizes bool
}

// fate is what a forecast adds to an Expired.
type fate struct {
	isUnusedImport, hasBudget bool
}

// NewForecast returns a Forecast for the given rules, without those of teams. It does no I/O.
func (c *Collector) NewForecast(rules *policy.Rules) *Forecast { return c.newForecast(rules, nil) }

func (c *Collector) newForecast(rules *policy.Rules, teams teamsByNamespace) *Forecast {
	p := c.PreviewRetention(cmp.Or(rules, new(policy.Rules)))
	p.teams = teams
	p.isForecast = true
	p.At = p.Horizon().Add(c.opt.Grace) // The margin covers db.Options.Renewal.
	return &Forecast{preview: p, starts: c.opt.Now()}
}

// ForecastRetention runs a Forecast of the registry's own rules, including those of teams, in all
// repositories. It returns Forecast.DueBytes.
func (c *Collector) ForecastRetention(ctx context.Context, previewed []Expired, report func(Upcoming)) (dueBytes int64, _ error) {
	if !c.mayHaveRules() {
		return 0, nil
	}
	teams, err := c.readTeamRules(ctx)
	if err != nil {
		return 0, err
	}
	repositories, err := c.catalog(ctx)
	if err != nil {
		return 0, err
	}
	f := c.newForecast(c.db.Rules(), teams)
	err = f.Run(ctx, repositories, previewed, report)
	return f.DueBytes, err
}

// ForecastTeam runs a Forecast of a team's rules that start at the given time. It omits the tags
// that the configured rules delete first.
func (c *Collector) ForecastTeam(ctx context.Context, team *TeamRules, starts time.Time, previewed []Expired, report func(Upcoming)) error {
	repositories, err := c.catalog(ctx)
	if err != nil {
		return err
	}
	f := c.newForecast(c.db.Rules(), teamsByNamespace{team.Team.Namespace: team})
	f.starts = starts
	isForeign := func(repository string) bool { return len(team.Retained(repository)) == 0 }
	return f.Run(ctx, slices.DeleteFunc(repositories, isForeign), previewed, func(u Upcoming) {
		if u.isOfTeam {
			report(u)
		}
	})
}

func (c *Collector) catalog(ctx context.Context) ([]string, error) {
	list, err := c.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	names, _ := list.Names("", list.Len())
	return names, nil
}

// Run reports the future deletions in the given repositories, with each repository's earliest
// first. previewed is the result of a preview of the same rules: Run omits the deletions that are
// due, and marks the deferred ones. Its errors are those of Preview.Expired.
func (f *Forecast) Run(ctx context.Context, repositories []string, previewed []Expired, report func(Upcoming)) error {
	vanished, err := f.preview.collector.vanishedImages(ctx)
	if err != nil {
		return err
	}
	isDeferred := make(map[target]bool, len(previewed))
	for _, e := range previewed {
		isDeferred[e.target()] = e.IsDeferred()
	}
	_, err = f.preview.each(ctx, repositories, func(r *retainer, ctx context.Context) error {
		r.vanished = vanished
		if err := r.run(ctx); err != nil {
			return err
		}
		deletions := r.deferred
		r.deferred = nil // Only one repository's deletions stay in memory.
		slices.SortStableFunc(deletions, func(a, b Expired) int { return a.NotBefore.Compare(b.NotBefore) })
		sizes := make([]int64, len(deletions))
		if !f.OmitsSizes {
			if err := r.measureDeletions(ctx, deletions, sizes); err != nil {
				return err
			}
		}
		overlaps := r.hasOverlappingRules()
		for i, e := range deletions {
			deferred, isPreviewed := isDeferred[e.target()]
			if isPreviewed && !deferred {
				f.DueBytes += sizes[i]
				continue
			}
			report(Upcoming{
				Repository: e.Repository, Tag: e.Tag, Digest: e.Digest, Rule: e.Rule, Bytes: sizes[i],
				From:      latest(e.NotBefore, f.starts).UTC().Truncate(time.Second),
				PullsKeep: e.isUnused, IsUnusedImport: e.fate.isUnusedImport, IsUncertain: e.fate.hasBudget || overlaps,
				IsDeferred: deferred, isOfTeam: e.isOfTeam,
			})
		}
		return nil
	})
	return err
}

// target identifies what an Expired deletes.
type target struct {
	db.Object
	tag string
}

func (e *Expired) target() target {
	return target{db.Object{Repository: e.Repository, Digest: e.Digest}, e.Tag}
}

// hasOverlappingRules reports whether a team's rules and the configured rules apply to the same
// tag. The deletions of each set then change the other's ranks, which a forecast ignores.
func (r *retainer) hasOverlappingRules() bool {
	if r.team == nil || r.owner.Followed() {
		return false
	}
	ofTeam := r.team.Retained(r.repository)
	for e := range r.tagList.All() {
		if slices.ContainsFunc(ofTeam, func(rule *policy.Retention) bool { return rule.AppliesTo(e.Name) }) && r.mayDelete(e.Name) {
			return true
		}
	}
	return false
}

// foreseeTag defers the deletion of a tag until its periods have ended, and at least until due.
// pulled is a result of retainer.lastUse if the tag is imported, or expires for lack of use.
func (r *retainer) foreseeTag(ctx context.Context, e policy.Expired, deletion Expired, due, pulled time.Time) error {
	c := r.tags[e.Name]
	due = latest(due, e.KeptUntil)
	deletion.fate = fate{hasBudget: len(e.OverBudget) > 0, isUnusedImport: c.isImported && isUnusedSince(c.Arrived(), c.pushed, pulled)}
	if e.Pulled > 0 {
		due = latest(due, c.usedAt(pulled, r.promoted).Add(e.Pulled))
	}
	if deletion.fate.hasBudget {
		due = latest(due, latest(pulled, c.rank, c.imported).Add(recentUse))
	}
	return r.deferUntil(ctx, due, deletion)
}

// isImported reports whether an import or a conversion has given a tag its present image.
func isImported(t *db.Tag) bool { return images.IsImporter(t.Pusher()) || !t.ImportedRank().IsZero() }

// isUnusedSince reports whether nobody has pushed or pulled an image after the day of its arrival,
// on which the import itself counts as a pull. pulled is a result of retainer.lastPull.
func isUnusedSince(arrived, pushed, pulled time.Time) bool {
	return latest(pushed, pulled.Add(-db.PulledPrecision)).Sub(arrived) <= 24*time.Hour
}

// fateOfUntagged returns the fate of an untagged manifest. pulled is a result of
// retainer.lastPull.
func fateOfUntagged(m *db.Manifest, rec *format.Record, pulled time.Time, hasBudget bool) fate {
	written := rec.Mtime.Time()
	isConverted := m.By == "" && m.Pushed.Before(written)
	hasArrived := images.IsImporter(m.By) || isConverted
	return fate{hasBudget: hasBudget, isUnusedImport: hasArrived && isUnusedSince(written, written, pulled)}
}

// measureDeletions fills sizes with the bytes that the repository no longer needs after each
// deletion, if they happen in the given order. Shared content thus counts for the last deletion
// that uses it. It leaves the sizes unchanged if the repository is damaged.
func (r *retainer) measureDeletions(ctx context.Context, deletions []Expired, sizes []int64) error {
	if len(deletions) == 0 {
		return nil
	}
	all := &budgetScan{Collector: r.Collector, rule: new(policy.Retention), now: r.now, contents: make(map[db.ShortHash]*content)}
	scan := all.scanOf(r.repository)
	for _, step := range []func(context.Context) error{scan.readManifests, scan.readBlobSizes, scan.readTags} {
		if err := step(ctx); kv.IsUnreadable(err) || images.IsLost(err) || errors.Is(err, errDamaged) {
			return nil
		} else if err != nil {
			return err
		}
	}
	deletedTags, deletedImages := tagsOf(deletions), make(map[digest.Digest]bool)
	for _, e := range deletions {
		deletedImages[e.Digest] = true
	}
	for t := range maps.Values(scan.tags) {
		if t.Digest != "" && !deletedTags[t.Name] && images.AttachedTo(t.Name) == "" {
			scan.manifest(t.Digest).count()
		}
	}
	for d, m := range scan.manifests {
		if !m.isHeld && !deletedImages[d] {
			m.count()
		}
	}
	for i, e := range slices.Backward(deletions) {
		sizes[i] = scan.manifest(e.Digest).count()
	}
	return nil
}
