package export

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func pick[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func randomRules(random *rand.Rand) *policy.Rules {
	const day = imagestest.Day
	rules := new(policy.Rules)
	for i := range 1 + random.IntN(2) {
		rule := policy.Retention{
			Name:         fmt.Sprint("rule ", i),
			Repositories: policy.Patterns{pick(random, "*", "*", "a", "{a,b}")},
			Tags:         policy.Patterns{pick(random, "*", "*", "v*")},
		}
		for !rule.OfTags() {
			rule.Newest = pick(random, 0, 0, 1, 3)
			rule.NewestImages = pick(random, 0, 0, 0, 2)
			rule.Pushed = pick(random, 0, 0, 0, day, 4*day)
			rule.Pulled = pick(random, 0, 0, 2*day, 5*day)
			rule.Bytes = pick[int64](random, 0, 0, 10_000, 25_000)
		}
		rules.Retention = append(rules.Retention, rule)
	}
	return rules
}

// randomRelease returns a tag and its layer. Some tags share a layer, and some have two.
func randomRelease(random *rand.Rand) (tag, layer string) {
	n := random.IntN(8)
	size := 500 + n*n%7*1000
	return fmt.Sprint(pick(random, "v", "v", "dev"), n), fmt.Sprintf("%*d", size, n+8*pick(random, 0, 0, 0, 1))
}

// applyRules runs retention, and returns the deleted tags as REPOSITORY:TAG.
func applyRules(r *imagestest.Registry) (deleted []string) {
	err := gc.New(r.Store, gc.Options{}).ApplyRetention(r.T.Context(), false, func(e gc.Expired) {
		deleted = append(deleted, e.Repository+":"+e.Tag)
	})
	require.NoError(r.T, err)
	return deleted
}

// randomHistory returns a registry after some pushes, pulls, and passes of retention, and its tags.
func randomHistory(t *testing.T, seed uint64) (*imagestest.Registry, []string) {
	random := rand.New(rand.NewPCG(seed, 0))
	r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	r.Advance(r.Now.Truncate(imagestest.Day).Add(imagestest.Day).Sub(r.Now)) // Budgets rank by the day.
	r.SetRules(randomRules(random))
	tags := make(map[string]bool)
	var pulls []func()
	for range 14 {
		p := pusher{t, r.Store, pick(random, "a", "a", "b")}
		tag, layer := randomRelease(random)
		pushed := p.put(image(p.blob("{}"), p.blob(layer)), tag)
		tags[p.repository+":"+tag] = true
		pulls = append(pulls, func() { r.Pulled(p.repository, pushed.Digest) })
		if random.IntN(3) == 0 {
			pick(random, pulls...)()
			require.NoError(t, r.StorePulls(t.Context()))
		}
		r.Advance(pick(random, time.Minute, 7*time.Hour, 31*time.Hour))
		if random.IntN(3) == 0 {
			for _, name := range applyRules(r) {
				delete(tags, name)
			}
		}
	}
	return r, slices.Sorted(maps.Keys(tags))
}

func randomSource(t *testing.T, seed uint64) importer.Source {
	random := rand.New(rand.NewPCG(seed, 1))
	dir := t.TempDir()
	for _, repository := range pick(random, []string{"a"}, []string{"c"}, []string{"b", "c"}) {
		l := newLayout(t, filepath.Join(dir, repository))
		isUsed := make(map[string]bool)
		for range 1 + random.IntN(4) {
			if tag, layer := randomRelease(random); !isUsed[tag] {
				isUsed[tag] = true
				l.manifest(image(l.blob("{}"), l.blob(layer)), digest.SHA256, tag)
			}
		}
	}
	return openSource(t, dir)
}

// randomExport returns a source with dated tags, in a repository that randomHistory lacks.
func randomExport(t *testing.T, seed uint64) importer.Source {
	random := rand.New(rand.NewPCG(seed, 1))
	r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	p := pusher{t, r.Store, "c"}
	for range 1 + random.IntN(4) {
		tag, layer := randomRelease(random)
		p.put(image(p.blob("{}"), p.blob(layer)), tag)
		r.Advance(time.Minute)
	}
	return openSource(t, runExport(t, r.Store, t.TempDir(), ExportOptions{}).Path)
}

// deletedInAWeek applies the rules every six hours, as a registry does, until all periods are over.
func deletedInAWeek(r *imagestest.Registry) (deleted []string) {
	for range 7 * 4 {
		r.Advance(6 * time.Hour)
		deleted = append(deleted, applyRules(r)...)
	}
	return deleted
}

func TestImportCostsOnlyTheNamedTagsAndOnlyWithConsent(t *testing.T) {
	longtest.Skip(t)
	seeds := longtest.Repetitions(12, 40)
	t.Run("undated", func(t *testing.T) { checkCostOfImports(t, randomSource, seeds, longtest.Repetitions(1, 11)) })
	t.Run("dated", func(t *testing.T) { checkCostOfImports(t, randomExport, seeds, longtest.Repetitions(1, 3)) })
}

func checkCostOfImports(t *testing.T, newSource func(*testing.T, uint64) importer.Source, seeds, minCostly int) {
	var costly, pessimistic int
	for seed := range seedtest.Range(t, 0, seeds) {
		source := newSource(t, seed)
		with, existing := randomHistory(t, seed)
		without, _ := randomHistory(t, seed)
		opt := importer.Options{Retention: with.Rules(), Overwrite: seed%2 == 0, DryRun: true, Displace: true}
		dry := runImport(t, source, with.Store, opt)
		opt.DryRun = false
		runImport(t, source, with.Store, opt)

		deleted := deletedInAWeek(with)
		deletedAnyway := deletedInAWeek(without)
		cost := slices.DeleteFunc(slices.Clone(existing), func(name string) bool {
			return !slices.Contains(deleted, name) || slices.Contains(deletedAnyway, name)
		})
		rules := with.Rules().Retention
		require.Subset(t, dry.Displaced, cost, "rules: %+v", rules)
		// Under a budget, an early deletion can make room for an image that the preview has named.
		if !slices.ContainsFunc(rules, func(r policy.Retention) bool { return r.HasBudget() }) {
			require.ElementsMatch(t, cost, dry.Displaced, "rules: %+v", rules)
		}
		if len(cost) < len(dry.Displaced) {
			pessimistic++
		}
		if len(cost) > 0 {
			costly++
		}

		// Without consent, the import costs nothing.
		careful, _ := randomHistory(t, seed)
		opt.Displace = false
		report := runImport(t, source, careful.Store, opt)
		require.Equal(t, dry.Displaced, report.Displaced)
		require.Equal(t, len(dry.Displaced) > 0, report.ProblemCount > 0)
		for _, name := range deletedInAWeek(careful) {
			require.True(t, !slices.Contains(existing, name) || slices.Contains(deletedAnyway, name), "%s, rules: %+v", name, rules)
		}
	}
	if seedtest.IsDefault() {
		require.GreaterOrEqual(t, costly, minCostly, "too few imports cost a tag")
		require.Less(t, pessimistic, 3, "too many previews name tags that stay")
	}
}

func TestDryRunNamesTagsThatLoseTheirRank(t *testing.T) {
	r := newRetained(t, policy.Retention{Newest: 2, Pulled: 10 * imagestest.Day})
	r.release("v0", "v3", "v4")
	dry := runImport(t, sourceOf(t, "v1"), r.Store, importer.Options{Retention: r.Rules(), DryRun: true})
	require.Equal(t, []string{"app:v3"}, dry.Displaced, "v0 expires without the import too")
}

func TestImportSkipsOnlyTheRepositoriesThatWouldDisplaceTags(t *testing.T) {
	r := newRetained(t, policy.Retention{Newest: 2})
	r.release("v3", "v4")
	dir := t.TempDir()
	for _, repository := range []string{"app", "other"} {
		l := newLayout(t, filepath.Join(dir, repository))
		l.manifest(image(l.blob("{}"), l.blob("old")), digest.SHA256, "v1")
	}
	before := contentsOf(t, r.Store)
	opt := importer.Options{Retention: r.Rules(), Repositories: []string{"app"}}
	report := runImport(t, openSource(t, dir), r.Store, opt)
	require.Len(t, report.Problems, 1)
	require.Contains(t, report.Problems[0].Reason, "would delete app:v3; change the retention rules, or accept the loss with --yes")
	require.Equal(t, before, contentsOf(t, r.Store))

	opt.Repositories = nil
	require.Equal(t, 1, runImport(t, openSource(t, dir), r.Store, opt).Total.Tags, "the other repository")
	opt.Displace = true
	require.Empty(t, runImport(t, openSource(t, dir), r.Store, opt).Problems)
	require.Equal(t, []string{"v3"}, r.Retain())
}

func TestUndatedTagsOfImportsAreProtectedOnlyAfterAPush(t *testing.T) {
	r := newRetained(t, policy.Retention{Newest: 1})
	opt := importer.Options{Retention: r.Rules()}
	r.importTags("v1")
	require.Empty(t, runImport(t, sourceOf(t, "v2"), r.Store, opt).Problems)
	r.Advance(time.Minute)
	r.release("v2")
	require.Equal(t, []string{"app:v2"}, runImport(t, sourceOf(t, "v3"), r.Store, opt).Displaced)
}

func TestImportIntoANewRepositoryRespectsItsBudget(t *testing.T) {
	r := newRetained(t, policy.Retention{Bytes: 25_000})
	r.Rules().Retention[0].Repositories = policy.Patterns{"*"}
	other := pusher{t, r.Store, "other"}
	other.image(fmt.Sprintf("%10000d", 1), nil, "1")
	other.image(fmt.Sprintf("%10000d", 2), nil, "2")
	r.Advance(3 * imagestest.Day)
	withoutTags := runImport(t, sourceOf(t, "v1"), r.Store, importer.Options{Retention: r.Rules(), DryRun: true, NoTags: true})
	require.Empty(t, withoutTags.Problems)
	report := runImport(t, sourceOf(t, "v1"), r.Store, importer.Options{Retention: r.Rules()})
	require.Equal(t, []string{"other:1"}, report.Displaced)
	require.Equal(t, "app", report.Problems[0].Repository)
}

func TestDatedTagsNeedConsentToEmptyASharedBudget(t *testing.T) {
	r := newRetained(t, policy.Retention{Bytes: 25_000})
	r.Rules().Retention[0].Repositories = policy.Patterns{"*"}
	origin := r.successor()
	origin.release("v1")
	source := origin.exported()
	other := pusher{t, r.Store, "other"}
	for _, tag := range []string{"1", "2"} {
		r.Advance(time.Hour)
		other.image(fmt.Sprintf("%10000s", tag), nil, tag)
	}
	r.Advance(3 * imagestest.Day)

	before := contentsOf(t, r.Store)
	opt := importer.Options{Retention: r.Rules()}
	report := runImport(t, source, r.Store, opt)
	require.Equal(t, []string{"other:1"}, report.Displaced)
	require.Contains(t, problems(report)["app"], "would exceed a shared budget, so retention would delete other:1")
	require.Equal(t, before, contentsOf(t, r.Store))
	opt.Displace = true
	require.Empty(t, runImport(t, source, r.Store, opt).Problems)
	require.Equal(t, []string{"other:1"}, deletedInAWeek(r.Registry))
}

func TestDatedTagsDisplaceTheirOwnOlderTagsWithoutConsent(t *testing.T) {
	r := newRetained(t, policy.Retention{Newest: 1})
	budget := policy.Retention{Name: "shared", Repositories: policy.Patterns{"*"}, Tags: policy.Patterns{"dev*"}, Bytes: 1 << 20}
	r.Rules().Retention = append(r.Rules().Retention, budget)
	r.release("v1")
	origin := r.successor()
	origin.release("v2")
	pusher{t, origin.Store, "other"}.image("build", nil, "dev1")
	r.Advance(time.Hour)
	report := runImport(t, origin.exported(), r.Store, importer.Options{Retention: r.Rules()})
	require.Empty(t, report.Problems)
	require.Equal(t, []string{"app:v1"}, deletedInAWeek(r.Registry))
}

func TestRehearsalEndsAsIncompleteAtTheMemoryLimit(t *testing.T) {
	longtest.Skip(t)
	r := newRetained(t, policy.Retention{Newest: 1})
	r.release("v0")
	dir := t.TempDir()
	l := newLayout(t, filepath.Join(dir, "app"))
	const count = 100
	for i := range count {
		m := image(l.blob("{}"))
		m.Annotations = map[string]string{"text": fmt.Sprintf("%100000d", i)}
		l.manifest(m, digest.SHA256, fmt.Sprint("t", i))
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(32 << 20))
	dry := runImport(t, openSource(t, dir), r.Store, importer.Options{Retention: r.Rules(), DryRun: true})
	require.Zero(t, dry.Total.Tags, "an incomplete preview accepts nothing")
	require.Contains(t, dry.Problems[0].Reason, "the preview of retention has failed: ")
}
