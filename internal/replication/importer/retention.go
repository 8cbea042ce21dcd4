package importer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// This file tells the user what retention rules will do after the import.

// maxNamed limits the number of names in one note or warning.
const maxNamed = 20

// listNames joins the first maxNamed names, and counts the others.
func listNames(names []string) string {
	list := strings.Join(names[:min(len(names), maxNamed)], ", ")
	if len(names) > maxNamed {
		list += fmt.Sprintf(", and %d more", len(names)-maxNamed)
	}
	return list
}

// arrivals lists the tags that an import has set in one repository, without the attached tags.
type arrivals struct {
	returning, others []string
	hadTags           bool // the repository had tags before the import
	hasTeamRule       bool
}

func (a *arrivals) add(t tag) {
	switch {
	case images.AttachedTo(t.name) != "":
	case t.isReturning:
		a.returning = append(a.returning, t.name)
	default:
		a.others = append(a.others, t.name)
	}
}

// noteArrivals notes the returning tags, and records the repository for warnOfRetention if other
// tags may displace some of its tags.
func (r *repositoryImport) noteArrivals() {
	a := &r.arrivals
	if len(a.returning) > 0 {
		slices.Sort(a.returning)
		r.note(fmt.Sprintf("%s: a retention rule had deleted %s; such tags return with their earlier rank, so a rule may delete them again", r.name, listNames(a.returning)))
	}
	hasRivals := a.hadTags || len(a.returning) > 0
	if len(a.others) == 0 || !hasRivals {
		return
	}
	a.hasTeamRule = slices.ContainsFunc(r.opt.TeamRetention, func(t *gc.TeamRules) bool { return len(t.Retained(r.name)) > 0 })
	deletesTags := slices.ContainsFunc(r.opt.Retention.Retained(r.name), (*policy.Retention).OfTags)
	if deletesTags || a.hasTeamRule {
		r.Importer.mu.Lock()
		defer r.Importer.mu.Unlock()
		r.atRisk[r.name] = a
	}
}

// warnOfRetention warns that imported tags rank before the existing ones, and names the tags that
// the configured rules would then delete.
func (im *Importer) warnOfRetention(ctx context.Context) {
	var names, withTeamRule []string
	for name, a := range im.atRisk {
		names = append(names, name)
		if a.hasTeamRule {
			withTeamRule = append(withTeamRule, name)
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	slices.Sort(withTeamRule)
	warn := func(format string, args ...any) {
		im.report.Warnings = append(im.report.Warnings, fmt.Sprintf(format, args...))
	}
	const cause = "imported tags count as just pushed, and can displace others under the retention rules of "
	expiring, err := im.previewRetention(ctx, names)
	im.report.Expiring = expiring[:min(len(expiring), maxListed)]
	switch {
	case len(expiring) > 0:
		warn(cause+"%s; the configured rules would then delete %s; to keep these tags, change the rules before they run", listNames(names), listNames(expiring))
	case err == nil:
		warn(cause+"%s; the configured rules would delete no tag yet", listNames(names))
	default:
		warn(cause+"%s", listNames(names))
	}
	if err != nil {
		warn("the preview of the retention rules is incomplete: %v", err)
	}
	if len(withTeamRule) > 0 {
		warn("a team's own rules may delete further tags in %s; see the team's Retention tab", listNames(withTeamRule))
	}
}

// previewRetention returns the tags, as REPOSITORY:TAG, that the configured rules would delete in
// the given repositories and in those that share their budgets. Imported tags come last, because
// the source still has them.
func (im *Importer) previewRetention(ctx context.Context, repositories []string) ([]string, error) {
	if im.opt.Retention == nil {
		return nil, nil
	}
	repositories, err := im.withSameBudget(ctx, repositories)
	if err != nil {
		return nil, err
	}
	var expired []gc.Expired
	if im.rehearsal != nil {
		expired, err = im.rehearsal.expired(ctx, im.opt.Retention, repositories)
	} else {
		expired, err = gc.New(im.target, gc.Options{}).PreviewRetention(im.opt.Retention).ExpiredTags(ctx, repositories)
	}
	isImported := make(map[string]bool)
	for name, a := range im.atRisk {
		for _, tag := range slices.Concat(a.returning, a.others) {
			isImported[name+":"+tag] = true
		}
	}
	var existing, imported []string
	for _, e := range expired {
		if name := e.Repository + ":" + e.Tag; isImported[name] {
			imported = append(imported, name)
		} else {
			existing = append(existing, name)
		}
	}
	return append(existing, imported...), err
}

// withSameBudget returns the given repositories, and all that share a budget with one of them.
func (im *Importer) withSameBudget(ctx context.Context, repositories []string) ([]string, error) {
	isShared := make(map[*policy.Retention]bool)
	for _, name := range repositories {
		for _, rule := range im.opt.Retention.Retained(name) {
			isShared[rule] = rule.HasBudget()
		}
	}
	catalog, err := im.target.Records().SalvageList(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	all := slices.Clone(repositories)
	for e := range catalog.All() {
		if slices.ContainsFunc(im.opt.Retention.Retained(e.Name), func(rule *policy.Retention) bool { return isShared[rule] }) {
			all = append(all, e.Name)
		}
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}
