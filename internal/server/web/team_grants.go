package web

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// TeamGrant describes what a rule of the configuration permits named clients in a team's namespace.
type TeamGrant struct {
	Rule         string          `json:"rule"`
	Repositories []string        `json:"repositories"` // the rule's patterns within the namespace
	Actions      []policy.Action `json:"actions"`
	// The users, groups, and robots. Only those who may manage the team get them.
	Clients []string `json:"clients,omitempty"`
}

// grantsWithin lists the permissions that apply besides a team's roles. Only the issuer knows
// whether a group has three people or the whole company, so it judges none of them. It leaves the
// grants to everybody to policy.Access.RulesOpening.
func grantsWithin(rules *policy.Access, namespace string, showsClients bool) (list []TeamGrant) {
	isEverybody := func(client string) bool { return client == "anonymous" || client == "users" }
	for _, r := range rules.Rules {
		patterns := r.Repositories.Within(namespace)
		if len(patterns) == 0 {
			continue
		}
		first := len(list)
		for _, g := range []Grant{{policy.Pull, r.Pull}, {policy.Push, r.Push}, {policy.Delete, r.Delete}, {policy.Scan, r.Scan}, {policy.Report, r.Report}} {
			clients := slices.DeleteFunc(slices.Clone(g.Clients), isEverybody)
			if len(clients) == 0 {
				continue
			}
			if !showsClients {
				clients = nil
			}
			if last := len(list) - 1; last >= first && slices.Equal(list[last].Clients, clients) {
				list[last].Actions = append(list[last].Actions, g.Action)
			} else {
				list = append(list, TeamGrant{r.Name, patterns, []policy.Action{g.Action}, clients})
			}
		}
	}
	return list
}

// ChangedBy returns the rules of GrantedBy that permit pushes or deletions.
func (v *TeamPage) ChangedBy() (rules []string) {
	for _, g := range v.GrantedBy {
		if slices.Contains(g.Actions, policy.Push) || slices.Contains(g.Actions, policy.Delete) {
			rules = append(rules, g.Rule)
		}
	}
	return slices.Compact(rules)
}
