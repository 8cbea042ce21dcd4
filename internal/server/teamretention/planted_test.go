package teamretention_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Without -planted, the test checks only that the edits apply.
func TestModelFindsPlantedBugs(t *testing.T) {
	const gc = "../../images/gc/"
	bugs := []struct{ name, file, old, new, symptom string }{
		{"rules start at once", "active.go", "&& hasStarted", "&& (hasStarted || BUG)", "is lost"},
		{"disabled deletion is ignored", "active.go", "return s.whyRefused(policy.Delete)", `if BUG { return "" }; OLD`, "is lost"},
		{"a suspended team deletes", "active.go", "!s.images.Rules().Access.IsActive(t):", "!BUG && OLD", "is lost"},
		{"suspended access is ignored", "active.go", "err = s.records.CheckNotSuspended(ctx)", "if !BUG { OLD }", "is lost"},
		{"damaged lists are trusted", "store.go", "ctx = kv.AsOf(ctx, time.Now())", "OLD; if BUG { ctx = store.IgnoreGaps(ctx) }", "is lost"},
		{"an old backup revives rules", "../../images/revocable/revocable.go", "return v.Revoked.Has(", "if BUG { return false }; OLD", "is lost"},
		{"a contested value applies", "store.go", "len(values) > 1", "OLD && !BUG", "is lost"},
		{"unknown fields are ignored", "rule.go", "decoder.DisallowUnknownFields()", "if !BUG { OLD }", "is lost"},
		{"followed repositories expire", gc + "retention_team.go", "if r.owner.Followed() {", "if r.owner.Followed() && !BUG {", "copy"},
		{"a promotion starts the rules at once", gc + "retention.go", "due := r.starts", "OLD; if BUG { due = time.Time{} }", "is lost"},
		{"the team's rules ignore a promotion's pull", gc + "retention_team.go", "expired, err := own.expiredTags(ctx)", "if BUG { own.promoted = time.Time{} }; OLD", "is lost"},
		{"the preview hides followed repositories", gc + "retention_team.go", "len(team.Retained(e.Name)) > 0", "OLD && !BUG", "the preview is wrong"},
		{"a cache takes an image's place", gc + "retention_newest.go", "role == label.Auxiliary", "OLD && !BUG", "is lost"},
		{"a run outlives its rules", gc + "retention_team.go", "if isCurrent", "OLD || BUG", "is lost"},
		{"immutable tags count", gc + "retention.go", "!r.images.Immutable(r.repository, tag)", "(OLD || BUG)", "a0"},
		{"the pause needs a configured rule", gc + "pause.go", "c.mayHaveRules()", "OLD && !(BUG && len(c.db.Rules().Retention) == 0)", "is lost"},
		{
			"the configured rules keep tags", gc + "retention_team.go", "case isExpired[e.Tag]:",
			"case isExpired[e.Tag], BUG && r.mayDelete(e.Tag):", "is not deleted",
		},
		{"the preview evaluates today", gc + "retention_team.go", "measured := make(budgets)", "OLD; if BUG { at = c.opt.Now() }", "the preview is wrong"},
		{"the preview lists running images", gc + "retention_team.go", "if !runs", "OLD || BUG", "the preview is wrong"},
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
			require.Contains(t, program.Run(t, bug.name, "-test.run=TestModel$"), bug.symptom)
		})
	}
}
