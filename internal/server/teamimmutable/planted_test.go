package teamimmutable_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Without -planted, the test checks only that the edits apply.
func TestModelFindsPlantedBugs(t *testing.T) {
	const (
		images = "../../images/"
		reader = images + "team_rules.go"
		moves  = "has (changed|expired)|is lost|is removable"
	)
	bugs := []struct{ name, file, old, new, symptom string }{
		{"an addition replaces another", reader, "if e.Decode(&rule) {", "if BUG { clear(p.ByNamespace) }; OLD", moves},
		{"other machines never read the rules", reader, "s.Now().Sub(*began).Abs() > maxTeamRulesAge", "(OLD && !BUG)", moves + "|is refused"},
		{"a reload drops the rules", images + "db/rules.go", "rules.WithTeams(old.OfTeams())", "OLD; if BUG { merged = rules }", moves},
		{"retention uses old rules", images + "gc/retention.go", "return r.images.RequireTeamRules(", "if BUG { return nil }; OLD", "has expired"},
		{"the key ends the rules", reader, "rules := s.Rules()\n\tareInUse", "if BUG && !s.Rules().TeamImmutable { return nil, nil }; OLD", moves},
		{"a suspension ends the rules", reader, "var locked []string", `OLD; if BUG && s.Rules().Access.TeamPrefix != "teams" { return nil, nil }`, moves},
		{"followed repositories are protected", reader, "followed[name] = true", "followed[name] = !BUG", "is refused"},
		{"a promotion goes unnoticed", reader, "!= isFollowed", "OLD && (isFollowed || !BUG)", moves},
		{"a team with rules is removable", "rules.go", "if len(rules) > 0", "OLD && !BUG", "is removable"},
		{"damage is ignored", reader, "isDamaged || err != nil", "(OLD) && !BUG", moves},
		{"a hole is ignored", reader, "return true, nil", "return !BUG, nil", moves},
		{"the bucket lacks the rules", images + "kinds/copy.go", "e := format.Add(string(l.Entry.Name)", `if BUG && k.Name == "team-immutable" { return nil }; OLD`, moves},
		{"an export lacks the rules", images + "teamlist/saved.go", "saved = append(saved,", "if BUG { continue }; OLD", moves},
		{"a failover lacks the rules", images + "kinds/logins.go", "func HoldsLogins(name string) bool {", "OLD if BUG && name == \"team-immutable\" { return false };", moves},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	sources.Plant(t, "retention uses old rules", plantedtest.Edit{ // The gate reads the rules too.
		File: images + "gate.go", Old: "return g.store.requireRecentTeamRules(ctx)", New: "if BUG && g.actor.Way == permit.Retention { return nil }; OLD",
	})
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, "-test.run=TestModel$"))
		})
	}
}
