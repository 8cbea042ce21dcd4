//go:build full

package damage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Without -planted, the test checks only that the edits apply.
func TestPlantedBugsAreFound(t *testing.T) {
	bugs := []struct{ name, file, old, new, trials, symptom string }{
		{
			"the status forgets damage", "server/status/monitor.go", "m.dismiss(ctx, problems)", "OLD; if BUG { problems = nil }",
			`disk/^unreadable-1[01]$`, "the status hides the damage",
		},
		{
			"a damaged listing is served", "server/api/pages.go", `store.Tags(c.r.Context(), c.route.name, c.query.Get("last"), n)`,
			"OLD; if BUG { err = nil }", `disk/^zeroed-2[4-9]$`, "a listing has a gap",
		},
		{
			"a repair ignores the saved manifests", "admin/fsck/lost_images.go", "opt.Bucket == nil", "OLD || BUG",
			`bucket/^zeroed-2[4-9]$`, "cannot be brought back",
		},
		{
			"a truncation is forgotten", "engine/truncation.go", "g.lostRecords > 0", "OLD && !BUG",
			`files/^emptied`, "is back",
		},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: "../../internal/" + bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Contains(t, program.Run(t, bug.name, "-sweep.trials=0", "-test.run=TestSweep/"+bug.trials), bug.symptom)
		})
	}
}
