package plan_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// strangers are users of the issuer who have no token of the registry.
var strangers = []policy.User{{Name: "company:ann"}, {Name: "company:eve", Groups: []string{"company:staff"}}}

// guarantees returns what the current policy does beyond the sight of a plan: it admits strangers,
// protects future tags, and refuses unsigned images that nobody has pulled yet.
func (r *trial) guarantees(unsigned map[string]*images.Manifest) set {
	all := set{}
	note := func(holds bool, what ...any) {
		if holds {
			all[fmt.Sprintln(what...)] = true
		}
	}
	rules := r.Rules()
	for repository, m := range unsigned {
		for _, user := range strangers {
			for _, action := range tokens.Actions {
				_, ok := rules.Access.Allows(user, repository, action)
				note(ok, user.Name, action, repository)
			}
		}
		for _, tag := range []string{"v4", "v5", "nightly-1"} {
			note(rules.ImmutableTag(repository, tag) != nil, "immutable", repository, tag)
		}
		violations := r.checker.Check(r.T.Context(), pullrules.Pull{Repository: repository, Manifest: m})
		note(slices.ContainsFunc(violations, pullrules.Violation.Refuses), "refused", repository)
	}
	return all
}

func TestPlanMissesNoFutureLoss(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	r := &trial{world: newWorld(t), Rand: rand.New(rand.NewPCG(1, 0)), rules: make(map[string][]string)}
	unsigned := make(map[string]*images.Manifest)
	for _, repository := range repositories {
		unsigned[repository] = r.image(repository)
	}
	textualLosses := 0
	for step := range 300 {
		if step%20 == 0 {
			clear(r.rules)
			r.apply(r.sections())
		}
		current, before := r.sections(), r.guarantees(unsigned)
		r.edit()
		p := r.plan(r.request(r.sections()))
		require.Equal(t, current == r.sections(), len(p.Changes) == 0, "from\n%sto\n%s", current, r.sections())
		r.apply(r.sections())
		if lost := minus(before, r.guarantees(unsigned)); len(lost) > 0 {
			require.Positive(t, p.Losses, "%v, from\n%sto\n%s", lost, current, r.sections())
			if p.Changes[0].Effect == plan.Removes {
				textualLosses++
			}
		}

		// Additions and another order remove nothing.
		section := r.pick("access", "immutable", "pull")
		kept := r.rules[section]
		r.rules[section] = append(slices.Clone(kept), r.rule(section))
		slices.Reverse(r.rules[section])
		require.Zero(t, r.plan(r.request(r.sections())).Losses, r.sections())
		r.rules[section] = kept
	}
	require.Greater(t, textualLosses, 10)
}
