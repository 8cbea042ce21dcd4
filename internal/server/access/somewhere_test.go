package access

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestMaySomewhereAgreesWithMay(t *testing.T) {
	rules := &policy.Access{Rules: []policy.AccessRule{
		{Name: "shop", Repositories: policy.Patterns{"shop/**"}, Pull: []string{"anonymous"}, Report: []string{"robot:k8s"}},
		{Name: "homes", Repositories: policy.Patterns{"home/{user}/**"}, Delete: []string{"alice"}, Scan: []string{"alice"}},
	}}
	limits := []*Limits{nil, {Repositories: policy.Patterns{"shop/*", "home/**"}}, {Actions: []policy.Action{policy.Scan}}}
	withRules := new(Authorizer)
	withRules.rules.Store(rules)
	for _, a := range []*Authorizer{nil, new(Authorizer), withRules} {
		for _, name := range []string{"", "alice", "bob", "robot:k8s"} {
			for _, limit := range limits {
				for _, action := range []policy.Action{policy.Delete, policy.Scan, policy.Report} {
					id := Identity{User: policy.User{Name: name}, Limits: limit}
					_, inShop := a.May(id, "shop/app", action)
					_, atHome := a.May(id, "home/alice/app", action)
					require.Equal(t, inShop || atHome, a.MaySomewhere(id, action), "%q, %v, %s", name, limit, action)
				}
			}
		}
	}
}
