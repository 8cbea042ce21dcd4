package importer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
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

// ranksFirst reports whether some tags count as just pushed. Returning tags do not.
func (a *arrivals) ranksFirst() bool { return len(a.others) > 0 }

// noteArrivals notes the returning tags, and records a changed repository for warnOfRetention.
func (r *repositoryImport) noteArrivals() {
	a := &r.arrivals
	if len(a.returning) > 0 {
		slices.Sort(a.returning)
		r.note(fmt.Sprintf("%s: a retention rule had deleted %s; such tags return with their earlier rank, so a rule may delete them again", r.name, listNames(a.returning)))
	}
	if r.done.Tags == 0 && r.copy.Counts().Manifests == 0 {
		return
	}
	a.hasTeamRule = slices.ContainsFunc(r.opt.TeamRetention, func(t *gc.TeamRules) bool { return len(t.Retained(r.name)) > 0 })
	deletesTags := slices.ContainsFunc(r.opt.Retention.Retained(r.name), (*policy.Retention).OfTags)
	if deletesTags || a.hasTeamRule {
		r.Importer.mu.Lock()
		defer r.Importer.mu.Unlock()
		r.arrived[r.name] = a
	}
}

// warnOfRetention warns that imported tags rank before the existing ones, and names the tags that
// the configured rules would then delete. A dry run also names those that they would delete later.
func (im *Importer) warnOfRetention(ctx context.Context) {
	atRisk, err := im.repositoriesAtRisk(ctx, (*arrivals).ranksFirst)
	if len(atRisk) > 0 {
		err = im.warnOfExpiring(ctx, atRisk)
	}
	if im.rehearsal != nil {
		err = cmp.Or(err, im.warnOfDisplaced(ctx))
	}
	if err != nil {
		im.warn("the preview of the retention rules is incomplete: %v", err)
	}
	withTeamRule := slices.DeleteFunc(atRisk, func(name string) bool {
		a := im.arrived[name]
		return a == nil || !a.hasTeamRule || !im.hasRivals(name)
	})
	if len(withTeamRule) > 0 {
		im.warn("a team's own rules may delete further tags in %s; see the team's Retention tab", listNames(withTeamRule))
	}
}

func (im *Importer) warn(format string, args ...any) {
	im.report.Warnings = append(im.report.Warnings, fmt.Sprintf(format, args...))
}

// repositoriesAtRisk returns the sorted names of the repositories that may lose tags because of the
// selected arrivals: those in which the arrivals have rivals, and all that share a budget with
// them, unless the import has created them all.
func (im *Importer) repositoriesAtRisk(ctx context.Context, isSelected func(*arrivals) bool) (names []string, _ error) {
	budgets := make(map[*policy.Retention]bool)
	for name, a := range im.arrived {
		if !isSelected(a) {
			continue
		}
		if im.hasRivals(name) && len(a.returning)+len(a.others) > 0 {
			names = append(names, name)
		}
		for _, rule := range im.opt.Retention.Retained(name) {
			if rule.HasBudget() {
				budgets[rule] = true
			}
		}
	}
	for rule := range budgets {
		sharing, err := im.sharing(ctx, rule)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(sharing, im.hasRivals) {
			names = append(names, sharing...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// sharing returns the repositories that share the budget of a rule. It may repeat a name.
func (im *Importer) sharing(ctx context.Context, rule *policy.Retention) ([]string, error) {
	catalog, err := im.target.Records().SalvageList(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	names := slices.Collect(maps.Keys(im.arrived))
	for e := range catalog.All() {
		names = append(names, e.Name)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !rule.Repositories.Match(name) }), nil
}

// hasRivals reports whether a repository may have tags that are older than the import.
func (im *Importer) hasRivals(repository string) bool {
	a := im.arrived[repository]
	return a == nil || a.hadTags || im.opt.NoTags || len(a.returning) > 0
}

func (im *Importer) warnOfExpiring(ctx context.Context, atRisk []string) error {
	text := "imported tags count as just pushed, and can displace others under the retention rules of " + listNames(atRisk)
	expiring, err := im.expiringTags(ctx, atRisk)
	im.report.Expiring = expiring[:min(len(expiring), maxListed)]
	if len(expiring) > 0 {
		text += "; the configured rules would then delete " + listNames(expiring) + "; to keep these tags, change the rules before they run"
	}
	if !im.opt.DryRun {
		text += `; to learn which tags an import costs later, run it with --dry-run first`
	}
	im.warn("%s", text)
	return err
}

// expiringTags returns the tags, as REPOSITORY:TAG, that the configured rules would delete after
// the import. Imported tags come last, because the source still has them.
func (im *Importer) expiringTags(ctx context.Context, repositories []string) ([]string, error) {
	if im.opt.Retention == nil {
		return nil, nil
	}
	preview := im.previewOfTarget
	if im.rehearsal != nil {
		preview = im.rehearsal.preview
	}
	expired, err := preview(im.opt.Retention).ExpiredTags(ctx, repositories)
	isImported := make(map[string]bool)
	for name, a := range im.arrived {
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

func (im *Importer) previewOfTarget(rules *policy.Rules) *gc.Preview {
	return gc.New(im.target, gc.Options{}).PreviewRetention(rules)
}
