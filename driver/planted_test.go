//go:build full

package driver_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Without -planted, the test checks only that the edits apply.
func TestPlantedBugsAreFound(t *testing.T) {
	const (
		files  = "../internal/distribution/driverfs/"
		gc     = "../internal/distribution/distgc/"
		narrow = "TestNarrowRaces"
		races  = "TestCollectionModel"
		model  = "TestDistributionModel"
		crash  = "TestCollectionAfterEveryCrash"
		damage = "TestCollectionWithEveryKindOfDamage"
	)
	bugs := []struct{ name, file, old, new, test, symptom string }{
		{"a name without a record ends a walk", "walk.go", "if !isMissing {", "if !isMissing || BUG {", crash, "is lost|has failed"},
		{"the factory lets a collection serve", "factory.go", "isRegistry {", "isRegistry || BUG {", model, "is lost|has written|has ignored a group"},
		{"a collection needs only a majority", "driver.go", "AllGroups:    opt.Mode == Collect", "OLD && !BUG", model, "has ignored a group"},
		{"a damaged record is missing", "errors.go", "d.mode != Collect", "OLD || BUG", damage, "is lost"},
		{"a damaged listing is complete", "files.go", "list = d.fs.ListAll", "if !BUG { OLD }", damage, "is lost"},
		{"a collection keeps", "keep.go", "d.mode != Serve", "(OLD && !BUG)", "TestPullsAndDistributionsCollectorKeepNothing", "has kept garbage"},
		{"a collection condemns nothing", "keep.go", "d.mode != Collect", "OLD || BUG", "TestPushAfterEveryCrashOfACollection", "is lost"},
		{"scrub removes the mark of damage", "../internal/store/check/sync_log.go", "if !repairable", "OLD && !BUG", damage, "is lost"},
		{"a rebuild restores no names", files + "check_listings.go", "j.restored.Apply(e)", "if !BUG { OLD }", damage, "is lost"},
		{"a damaged link stays", files + "check_dir.go", "c.opt.Derive == nil", "OLD || BUG", damage, "has failed"},
		{"a writer trusts a damaged journal", files + "directory.go", "!d.Damaged()", "(OLD || BUG)", "TestReuseOfDamagedDirectories", "is lost"},
		{"a writer logs no intent", "../internal/store/send_intent.go", "x := format.Extent{ID: extent,", "if BUG { return nil }; OLD", crash, "has leaked"},
		{
			"a tag is taken for an upload", "../internal/distribution/distpath/upload.go", "if i < 0 ||", "if BUG { i = strings.Index(path, sep) }; OLD",
			"TestAnswersEqualThoseOfFilesystem", "Not equal",
		},
		{"a verified copy is refused", "../internal/distribution/distpath/upload.go", "!uuidPattern.MatchString(id)", "OLD || BUG", "TestVerifiedCopy", "invalid path"},

		{"a referrer is not a root", gc + "survey.go", "s.hasSubject(f))", "(s.hasSubject(f) && !BUG))", races, "is lost"},
		{"a survey ignores aliases", gc + "survey.go", "s.use(repository, f.target)", "if !BUG { OLD }", narrow, "is lost"},
		{"a survey ignores damage", gc + "survey.go", "if isLink && info.Quarantined", "OLD && !BUG", "TestOnlineCollectionWithEveryKindOfDamage", "is lost"},
		{"a new mark is ripe", gc + "collect.go", "now.Sub(f.marked) >= c.Grace", "OLD || BUG", narrow, "despite the grace"},
		{"a new link is not a root", gc + "collect.go", "versions[f.path] != f.version", "OLD && !BUG", narrow, "is lost"},
		{"there is one survey", gc + "collect.go", "if !second.isUsed(f)", "OLD || BUG", narrow, "is lost"},
		{"any version is swept", gc + "collect.go", "found.Info().Version == f.version", "(OLD || BUG)", races, "is lost|was refused"},
		{"a mark in use stays", gc + "collect.go", "if !f.marked.IsZero()", "OLD && !BUG", "TestRunWithAWrongFlagChangesNothing", "Not equal"},
		{"a sweep takes a new timestamp", files + "mark.go", "ts := rec.Timestamp.After()", "OLD; if BUG { ts = fs.clock.Next() }", races, "is lost|was refused"},
		{"keeping wins over a sweep", files + "mark.go", "return fs.groups.Revive(", "if BUG { return fs.groups.WriteRecord(ctx, &kept) }; OLD", narrow, "is lost"},
		{"keeping wins over a deletion", files + "mark.go", "if isCondemned(base) {", "if BUG { kept.Timestamp = ts }; OLD", narrow, "was undone"},
		{"platforms are not kept", gc + "keep.go", "range m.children {", "OLD if BUG { break };", narrow, "is lost"},
		{"every platform is optional", "keep.go", "return !isRequired", "OLD || BUG", narrow, "is lost"},
		{"no check before a revision", "keep.go", "checksAfter = !pushesTag", "OLD; if BUG { err = nil }", "TestCacheHidesNoDamage", "has moved its tag"},
		{"no check after the last link", "keep.go", "if !checksAfter", "OLD || BUG", races, "is lost"},
		{"a refused revision stays unmarked", gc + "keep.go", "if !errors.Is(refusal, ErrIncomplete)", "OLD || BUG", narrow, "second attempt"},
		{"a dangling link stays unmarked", gc + "keep.go", "if link != nil && !link.Info().NeedsKeeping()", "OLD && !BUG", "TestCacheHidesNoDamage", "second attempt"},
		{"no check of a mount", "keep.go", "if !hasKeptBlob", "OLD && !BUG", "TestCacheHidesNoDamage", "was mounted"},
		{"a HEAD keeps nothing", "keep.go", "if !info.NeedsKeeping()", "if (BUG && verb == http.MethodHead) || !info.NeedsKeeping()", narrow, "despite the grace"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	t.Setenv("ELLIPTICS_TEST_LONG", "1")
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			seeds := "-seeds=50"
			if bug.test == races {
				seeds = "-seeds=2000"
			}
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, "-test.run=^"+bug.test+"$", seeds))
		})
	}
}
