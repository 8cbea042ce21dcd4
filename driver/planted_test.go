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
		{"a collection renews", "renew.go", "d.mode != Serve", "(OLD && !BUG)", model, "a dry run has written"},
		{"a collection condemns nothing", "renew.go", "d.mode != Collect", "OLD || BUG", "TestPushAfterEveryCrashOfACollection", "is lost"},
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
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, "-test.run=^"+bug.test+"$", "-seeds=50"))
		})
	}
}
