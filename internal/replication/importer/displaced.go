package importer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// tagsByRepository holds names of tags, by the name of their repository in the target.
type tagsByRepository map[string][]string

// skipDisplacing fills im.skipped with the repositories whose undated tags would make retention
// delete a protected tag, now or once its period ends.
func (im *Importer) skipDisplacing(ctx context.Context, selected []string) error {
	if im.opt.NoTags || (im.opt.Displace && !im.opt.DryRun) {
		return nil
	}
	catalog, err := im.target.Records().SalvageList(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	if catalog.Len() == 0 {
		return nil
	}
	undated, err := im.withUndatedTags(ctx, selected)
	if err != nil {
		return err
	}
	protected, err := im.protectedTags(ctx, catalog, undated)
	if err != nil {
		return err
	}
	rivals := slices.Collect(maps.Keys(protected))
	undated = slices.DeleteFunc(undated, func(from string) bool { return !slices.ContainsFunc(rivals, im.competitors(from)) })
	if len(undated) == 0 {
		return nil
	}
	displacing, displaced, err := im.findDisplaced(ctx, undated, protected)
	if isFatal(ctx, err) {
		return cmp.Or(context.Cause(ctx), err)
	}
	if err != nil {
		for _, from := range undated {
			im.skipUnlessAccepted(from, fmt.Sprintf("its undated tags may displace tags that were pushed here, and the preview of retention has failed: %v", err))
		}
		return nil
	}
	for _, from := range displacing {
		if names := displaced.names(im.competitors(from)); len(names) > 0 {
			im.skipUnlessAccepted(from, "its undated tags would rank as the newest, so retention would delete "+listNames(names))
		}
	}
	names := displaced.names(func(string) bool { return true })
	im.report.Displaced = names[:min(len(names), maxListed)]
	return nil
}

func (im *Importer) skipUnlessAccepted(from, reason string) {
	if im.opt.Displace {
		im.note(im.targetName(from) + ": " + reason)
		return
	}
	im.skipped[from] = true
	im.problem(Problem{Repository: im.targetName(from), Reason: reason + "; change the retention rules, or accept the loss with --yes"})
}

// ruleSets returns the configured rules, and those of each team. Each set deletes on its own.
func (im *Importer) ruleSets() (sets []*policy.Rules) {
	if im.opt.Retention != nil {
		sets = append(sets, im.opt.Retention)
	}
	for _, team := range im.opt.TeamRetention {
		rules := *cmp.Or(im.target.Rules(), new(policy.Rules)) // for the immutable tags
		rules.Retention = team.Rules
		sets = append(sets, &rules)
	}
	return sets
}

// withUndatedTags returns those of the source's repositories that have undated tags, and in which
// rules delete tags. It keeps their listings for the import.
func (im *Importer) withUndatedTags(ctx context.Context, selected []string) ([]string, error) {
	sets := im.ruleSets()
	var retained []string
	for _, from := range selected {
		deletesTags := func(rules *policy.Rules) bool {
			return slices.ContainsFunc(rules.Retained(im.targetName(from)), (*policy.Retention).OfTags)
		}
		if slices.ContainsFunc(sets, deletesTags) {
			retained = append(retained, from)
		}
	}
	listings := make([]listing, len(retained))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(im.atOnce)
	for i, from := range retained {
		g.Go(func() error {
			listings[i] = im.listingOf(ctx, from)
			if err := listings[i].err; isFatal(ctx, err) {
				return cmp.Or(err, context.Cause(ctx))
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	for i, from := range retained {
		im.listings[from] = listings[i]
	}
	return slices.DeleteFunc(retained, func(from string) bool { return !slices.ContainsFunc(im.listings[from].entries, tag.isUndated) }), nil
}

// competitors returns a function that reports whether the tags of the source's given repositories
// can displace those of a repository in the target, which may share a budget with them.
func (im *Importer) competitors(sources ...string) func(repository string) bool {
	names := make(map[string]bool)
	var budgets []*policy.Retention
	for _, from := range sources {
		name := im.targetName(from)
		names[name] = true
		for _, rule := range im.opt.Retention.Retained(name) {
			if rule.HasBudget() && !slices.Contains(budgets, rule) {
				budgets = append(budgets, rule)
			}
		}
	}
	return func(repository string) bool {
		return names[repository] || slices.ContainsFunc(budgets, func(rule *policy.Retention) bool { return rule.Repositories.Match(repository) })
	}
}

// names returns the tags of the selected repositories as REPOSITORY:TAG, sorted.
func (tags tagsByRepository) names(isSelected func(repository string) bool) (names []string) {
	for repository, list := range tags {
		if !isSelected(repository) {
			continue
		}
		for _, tag := range list {
			names = append(names, repository+":"+tag)
		}
	}
	slices.Sort(names)
	return names
}

// protectedTags returns the protected tags with which the source's given repositories compete.
func (im *Importer) protectedTags(ctx context.Context, catalog *store.List, sources []string) (tagsByRepository, error) {
	protected := make(tagsByRepository)
	competes := im.competitors(sources...)
	for e := range catalog.All() {
		if !competes(e.Name) {
			continue
		}
		tags, err := im.existingTags(ctx, e.Name)
		if err != nil {
			return nil, err
		}
		for _, t := range tags {
			isProtected, err := im.isProtected(ctx, e.Name, t)
			if err != nil {
				return nil, err
			}
			if isProtected {
				protected[e.Name] = append(protected[e.Name], t.Name)
			}
		}
	}
	return protected, nil
}

func (im *Importer) isProtected(ctx context.Context, repository string, t *db.Tag) (bool, error) {
	if t.Pusher() != Actor || !t.ImportedRank().IsZero() {
		return true, nil
	}
	pushed, err := im.target.LastPush(ctx, repository, t)
	return pushed.After(t.Set), err // A client has pushed the same image again.
}

// findDisplaced rehearses the import of the source's given repositories. It returns those that
// would set tags, and the protected tags that retention deletes only after that import.
func (im *Importer) findDisplaced(ctx context.Context, sources []string, protected tagsByRepository) (displacing []string, displaced tagsByRepository, err error) {
	displaced = make(tagsByRepository)
	repositories := slices.Sorted(maps.Keys(protected))
	err = im.target.WithLimitedScratch(maxRehearsalBytes(), func(scratch *images.Store) error {
		h, err := im.rehearse(ctx, scratch, sources)
		if err != nil {
			return err
		}
		displacing = slices.DeleteFunc(slices.Clone(sources), func(from string) bool { return !h.tagged[im.targetName(from)] })
		lost, lostAnyway := make(map[string]bool), make(map[string]bool)
		for _, rules := range im.ruleSets() {
			if err := addExpired(ctx, lost, h.preview(rules), repositories); err != nil {
				return err
			}
			if err := addExpired(ctx, lostAnyway, gc.New(im.target, gc.Options{}).PreviewRetention(rules), repositories); err != nil {
				return err
			}
		}
		for repository, tags := range protected {
			for _, tag := range tags {
				if name := repository + ":" + tag; lost[name] && !lostAnyway[name] {
					displaced[repository] = append(displaced[repository], tag)
				}
			}
		}
		return nil
	})
	return displacing, displaced, err
}

// addExpired adds the tags that a preview deletes once all periods have ended, as REPOSITORY:TAG.
func addExpired(ctx context.Context, names map[string]bool, preview *gc.Preview, repositories []string) error {
	preview.At = preview.Horizon()
	expired, err := preview.ExpiredTags(ctx, repositories)
	for _, e := range expired {
		names[e.Repository+":"+e.Tag] = true
	}
	return err
}

// maxNamed limits the number of names in one note or problem.
const maxNamed = 20

// listNames joins the first maxNamed names, and counts the others.
func listNames(names []string) string {
	list := strings.Join(names[:min(len(names), maxNamed)], ", ")
	if len(names) > maxNamed {
		list += fmt.Sprintf(", and %d more", len(names)-maxNamed)
	}
	return list
}
