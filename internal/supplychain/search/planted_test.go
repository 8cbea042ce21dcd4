package search

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Without -planted, the test checks only that the edits apply.
func TestPlantedBugsAreFound(t *testing.T) {
	bugs := []struct{ name, file, old, new, symptom string }{
		{"an earlier build is a base", "bases.go", "same.hasEarlierBuild(f.manifest.config)", "OLD && !BUG", "earlier build as a base"},
		{"a build cache is a base", "bases.go", "!f.isBuildCache()", "(OLD || BUG)", "false base|wrong copies"},
		{"a build cache is built on its base", "derived.go", "if t.isCache()", "OLD && !BUG", "wrong tags built on"},
		{"the nearest base hides the others", "bases.go", "if !exists {", "if !exists && len(bases) > 0 && BUG { continue }; OLD", "missing base"},
		{"only one copy is examined", "bases.go", "for _, t := range c.moved {", "OLD; if len(b.Copies) > 1 && BUG { break }", "missing moved tag"},
		{"a moved latest always warns", "bases.go", `t.Tag != "latest" ||`, "BUG || OLD", "wrong warning"},
		{"an image is outdated by itself", "tags.go", "shown.equals(&m.lineage) || shown.extends(&m.lineage)", "((OLD) && !BUG)", "false moved tag"},
		{"a rollback is no move", "bases.go", "now != nil && !t.isCache()", "OLD && (now.pushed > m.pushed || !BUG)", "missing moved tag"},
		{"a cleanup ends the warning", "tags.go", "for _, child := range r.deleted[d].children {", "OLD; if BUG { break }", "missing moved tag|earlier build as a base"},
		{"a base needs further layers", "lineage.go", "len(l.steps) > len(base.steps)", "(OLD && !BUG)", "missing base"},
		{"the steps are ignored", "lineage.go", "l.steps.hasPrefix(base.steps)", "(OLD || BUG)", "false base"},
		{"only one platform is covered", "derived.go", "bases.requested = append(bases.requested, &base)", "if i == 0 || !BUG { OLD }", "wrong tags built on|wrong base of a platform"},
		{"a row has the farthest base", "derived.go", "nearest := slices.MinFunc(ancestors, nearerFirst)", "if BUG { ancestors = ancestors[:1] }; OLD", "wrong nearest base"},
		{"one platform stands for an index", "derived.go", "isSameRelease(known.Base, base)", "(OLD || BUG)", "wrong base of a platform"},
		{"a dropped layer is no move", "tags.go", "len(m.lineage.layers) < len(base.layers)", "OLD && !BUG", "missing moved tag"},
		{"the platform is ignored", "lineage.go", "base.platform == l.platform", "OLD || BUG", "false base|wrong tags built on"},
		{"a hidden base is listed", "bases.go", "visible(r.name)", "(OLD || BUG)", "wrong copies"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, "-test.run=TestModelOfBases"))
		})
	}
}
