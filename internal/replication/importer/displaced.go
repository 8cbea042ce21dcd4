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

// loss is a protected tag that retention deletes only after the import.
type loss struct {
	repository, tag string
	budgets         []*policy.Retention // the budgets that the tag counts toward
}

// skipDisplacing fills im.skipped with the repositories that would make retention delete a
// protected tag, now or once its period ends.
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
	suspects, err := im.findSuspects(ctx, selected)
	if err != nil {
		return err
	}
	protected, err := im.protectedTags(ctx, catalog, suspects)
	if err != nil {
		return err
	}
	rivals := slices.Collect(maps.Keys(protected))
	suspects = slices.DeleteFunc(suspects, func(from string) bool { return !slices.ContainsFunc(rivals, im.competitors(from)) })
	if len(suspects) == 0 {
		return nil
	}
	tagging, losses, err := im.findDisplaced(ctx, suspects, protected)
	if isFatal(ctx, err) {
		return cmp.Or(context.Cause(ctx), err)
	}
	if err != nil {
		for _, from := range suspects {
			im.skipUnlessAccepted(from, fmt.Sprintf("its tags may displace tags that were pushed here, and the preview of retention has failed: %v", err))
		}
		return nil
	}
	displaced := make(map[string]bool)
	for _, from := range tagging {
		names := im.displacedBy(from, losses)
		if len(names) == 0 {
			continue
		}
		cause := "its images would exceed a shared budget"
		if im.hasUndatedTags(from) {
			cause = "its tags without a push time would become the newest"
		}
		im.skipUnlessAccepted(from, cause+", so retention would delete "+listNames(names))
		for _, name := range names {
			displaced[name] = true
		}
	}
	names := slices.Sorted(maps.Keys(displaced))
	im.report.Displaced = names[:min(len(names), maxListed)]
	return nil
}

// displacedBy returns the losses for which a repository of the source needs consent, as
// REPOSITORY:TAG, sorted.
func (im *Importer) displacedBy(from string, losses []loss) (names []string) {
	name := im.targetName(from)
	isUndated := im.hasUndatedTags(from)
	covers := func(budget *policy.Retention) bool { return budget.Repositories.Match(name) }
	for _, l := range losses {
		needsConsent := isUndated
		if l.repository != name {
			needsConsent = slices.ContainsFunc(l.budgets, covers)
		}
		if needsConsent {
			names = append(names, l.repository+":"+l.tag)
		}
	}
	slices.Sort(names)
	return names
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

// findSuspects returns those of the source's repositories that can displace a tag, because they
// have a budget, or undated tags and a rule that deletes tags. It keeps their listings for the
// import.
func (im *Importer) findSuspects(ctx context.Context, selected []string) ([]string, error) {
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
	isHarmless := func(from string) bool {
		return !im.hasUndatedTags(from) && len(budgetsOf(im.opt.Retention, im.targetName(from))) == 0
	}
	return slices.DeleteFunc(retained, isHarmless), nil
}

func (im *Importer) hasUndatedTags(from string) bool {
	return slices.ContainsFunc(im.listings[from].entries, tag.isUndated)
}

func budgetsOf(rules *policy.Rules, repository string) (budgets []*policy.Retention) {
	for _, rule := range rules.Retained(repository) {
		if rule.HasBudget() {
			budgets = append(budgets, rule)
		}
	}
	return budgets
}

// competitors returns a function that reports whether the source's given repositories need consent
// to displace the tags of a repository in the target.
func (im *Importer) competitors(sources ...string) func(repository string) bool {
	undated := make(map[string]bool)
	sharers := make(map[*policy.Retention][]string)
	for _, from := range sources {
		name := im.targetName(from)
		undated[name] = im.hasUndatedTags(from)
		for _, budget := range budgetsOf(im.opt.Retention, name) {
			sharers[budget] = append(sharers[budget], name)
		}
	}
	return func(repository string) bool {
		isOther := func(name string) bool { return name != repository }
		for budget, names := range sharers {
			if budget.Repositories.Match(repository) && slices.ContainsFunc(names, isOther) {
				return true
			}
		}
		return undated[repository]
	}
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
func (im *Importer) findDisplaced(ctx context.Context, sources []string, protected tagsByRepository) (tagging []string, losses []loss, err error) {
	repositories := slices.Sorted(maps.Keys(protected))
	err = im.target.WithLimitedScratch(maxRehearsalBytes(), func(scratch *images.Store) error {
		h, err := im.rehearse(ctx, scratch, sources)
		if err != nil {
			return err
		}
		tagging = slices.DeleteFunc(slices.Clone(sources), func(from string) bool { return !h.tagged[im.targetName(from)] })
		lost, lostAnyway := make(expiredTags), make(expiredTags)
		for _, rules := range im.ruleSets() {
			if err := lost.add(ctx, rules, h.preview(rules), repositories); err != nil {
				return err
			}
			if err := lostAnyway.add(ctx, rules, gc.New(im.target, gc.Options{}).PreviewRetention(rules), repositories); err != nil {
				return err
			}
		}
		for repository, tags := range protected {
			for _, tag := range tags {
				budgets, isLost := lost[repository+":"+tag]
				_, isLostAnyway := lostAnyway[repository+":"+tag]
				if isLost && !isLostAnyway {
					losses = append(losses, loss{repository, tag, budgets})
				}
			}
		}
		return nil
	})
	return tagging, losses, err
}

// expiredTags maps the tags that retention deletes, as REPOSITORY:TAG, to their budgets.
type expiredTags map[string][]*policy.Retention

// add adds the tags that a preview of the rules deletes once all periods have ended.
func (tags expiredTags) add(ctx context.Context, rules *policy.Rules, preview *gc.Preview, repositories []string) error {
	preview.At = preview.Horizon()
	expired, err := preview.ExpiredTags(ctx, repositories)
	for _, e := range expired {
		budgets := slices.DeleteFunc(budgetsOf(rules, e.Repository), func(budget *policy.Retention) bool { return !budget.AppliesTo(e.Tag) })
		name := e.Repository + ":" + e.Tag
		tags[name] = append(tags[name], budgets...)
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
