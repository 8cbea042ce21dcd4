package gc

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// TeamDelay is how long a team's rules wait after they were saved, and in a repository after its
// promotion.
const TeamDelay = 24 * time.Hour

// TeamRules are the retention rules that a team has stored. They are evaluated apart from the
// configured rules, and a tag expires if either set expires it. They never apply outside the team's
// namespace, or in a followed repository.
type TeamRules struct {
	Team *policy.Team
	// Rules have complete repository names, and neither Bytes nor Untagged.
	Rules []policy.Retention
	// IsCurrent reports whether the rules still apply. It is called before each deletion.
	IsCurrent func(context.Context) (bool, error)
}

// Retained returns the rules for a repository, even if it is followed.
func (t *TeamRules) Retained(repository string) []*policy.Retention {
	return (&policy.Rules{Retention: t.Rules}).Retained(repository)
}

// teamsByNamespace holds the rules of all teams. Their namespaces do not overlap.
type teamsByNamespace map[string]*TeamRules

// of returns the rules of the team that owns a repository, or nil.
func (all teamsByNamespace) of(repository string) *TeamRules {
	for name := repository; len(all) > 0 && name != path.Dir(name); name = path.Dir(name) {
		if t := all[name]; t != nil {
			return t
		}
	}
	return nil
}

// appliesTeamRules reports whether teams may have rules. It does no I/O.
func (c *Collector) appliesTeamRules() bool {
	rules := c.db.Rules()
	return c.background.TeamRules != nil && rules != nil && rules.TeamRetention
}

func (c *Collector) readTeamRules(ctx context.Context) (teamsByNamespace, error) {
	if !c.appliesTeamRules() {
		return nil, nil
	}
	list, err := c.background.TeamRules(ctx)
	if err != nil {
		return nil, fmt.Errorf("retention rules of teams: %w", err)
	}
	all := make(teamsByNamespace, len(list))
	for _, t := range list {
		all[t.Team.Namespace] = t
	}
	return all, nil
}

// expiredByTeam is like expiredTags for the team's rules, but includes the deferred deletions of a
// dry run. It also returns the candidates of that evaluation.
func (r *retainer) expiredByTeam(ctx context.Context) ([]Expired, map[string]*candidate, error) {
	if r.owner.Followed() {
		return nil, nil, nil
	}
	own := &retainer{
		Collector: r.Collector, repository: r.repository, now: r.now, downSince: r.downSince, tagList: r.tagList, pulled: r.pulled,
		rules: r.team.Retained(r.repository), promoted: r.promoted, starts: r.promoted.Add(TeamDelay),
	}
	expired, err := own.expiredTags(ctx)
	if err != nil {
		return nil, nil, err
	}
	expired = append(expired, own.deferred...)
	for i := range expired {
		expired[i].Rule += " of team " + r.team.Team.Name
		expired[i].isOfTeam = true
	}
	return expired, own.tags, nil
}

// addExpiredByTeam adds the tags that only the team's rules expire to a result of evaluate. It
// must precede the deletions, or the team's rules would rank only the remaining tags.
func (r *retainer) addExpiredByTeam(ctx context.Context, expired []Expired) ([]Expired, error) {
	if r.team == nil {
		return expired, nil
	}
	ofTeam, candidates, err := r.expiredByTeam(ctx)
	// The team's rules can delete a tag for which a budget still waits.
	dueByTeam := make(map[string]time.Time)
	for _, e := range ofTeam {
		dueByTeam[e.Tag] = e.NotBefore
	}
	r.deferred = slices.DeleteFunc(r.deferred, func(e Expired) bool {
		due, isExpired := dueByTeam[e.Tag]
		return isExpired && due.Before(e.NotBefore)
	})
	isExpired := tagsOf(expired, r.deferred)
	for _, e := range ofTeam {
		switch {
		case isExpired[e.Tag]:
		case e.IsDeferred():
			r.deferred = append(r.deferred, e)
		default:
			r.tags[e.Tag] = candidates[e.Tag]
			expired = append(expired, e)
		}
	}
	return expired, err
}

func tagsOf(lists ...[]Expired) map[string]bool {
	tags := make(map[string]bool)
	for _, e := range slices.Concat(lists...) {
		tags[e.Tag] = true
	}
	return tags
}

// withoutStopped removes the deletions of a team whose rules have stopped during the run.
func (r *retainer) withoutStopped(ctx context.Context, expired []Expired) ([]Expired, error) {
	isOfTeam := func(e Expired) bool { return e.isOfTeam }
	if !slices.ContainsFunc(expired, isOfTeam) {
		return expired, nil
	}
	isCurrent, err := r.team.IsCurrent(ctx)
	if err != nil {
		return expired, err
	}
	if isCurrent {
		return expired, nil
	}
	return slices.DeleteFunc(expired, isOfTeam), nil
}

// PreviewTeam calls report for each tag that a team's rules would delete at a later time, if
// nothing changed until then. Like a dry run, it ignores pauses and includes deferred deletions.
// isKept is true if the configured rules apply to the tag, and would keep it.
//
// It returns the followed repositories that the rules match, and skip until a promotion.
func (c *Collector) PreviewTeam(ctx context.Context, team *TeamRules, at time.Time, report func(e Expired, isKept bool)) (followed []string, _ error) {
	_ = c.images.StorePulls(ctx) // As in a dry run, the pulls of the last second are optional.
	if err := c.records.CheckComplete(ctx); err != nil {
		return nil, err
	}
	repositories, err := c.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	err = c.dryRun(func(scratch *Collector) error {
		measured := make(budgets)
		for e := range repositories.All() {
			if !team.Team.Has(e.Name) {
				continue
			}
			r := &retainer{Collector: scratch, repository: e.Name, rules: c.db.Rules().Retained(e.Name), team: team, budgets: measured, now: at}
			if err := r.previewTeam(kv.UseReserve(ctx), report); err != nil {
				return fmt.Errorf("retention in %s: %w", e.Name, err)
			}
			if r.owner.Followed() && len(team.Retained(e.Name)) > 0 {
				followed = append(followed, e.Name)
			}
		}
		return nil
	})
	return followed, err
}

// previewTeam need not try the deletions, because only a running image, or a push in progress, can
// save an expired tag.
func (r *retainer) previewTeam(ctx context.Context, report func(e Expired, isKept bool)) error {
	configured, err := r.evaluate(ctx)
	if err != nil {
		return err
	}
	ofTeam, _, err := r.expiredByTeam(ctx)
	if err != nil {
		return err
	}
	if err := r.noteDigestTags(ctx, ofTeam, configured...); err != nil {
		return err
	}
	expiresAnyway := tagsOf(configured, r.deferred)
	for _, e := range ofTeam {
		runs, err := r.gate().Spares(ctx, r.repository, e.Digest)
		if err != nil {
			return err
		}
		if !runs {
			report(e, r.mayDelete(e.Tag) && !expiresAnyway[e.Tag])
		}
	}
	return nil
}
