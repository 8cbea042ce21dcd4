package access

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// MaySomewhere is like May, but ignores which repositories the rules and the token's limits name.
// If it returns false, May is false for every repository.
func (a *Authorizer) MaySomewhere(id Identity, action policy.Action) bool {
	p := Permissions{NoLogins: true}
	if a != nil {
		p = Permissions{Rules: inEveryRepository(a.rules.Load())}
	}
	if id.Limits != nil {
		id.Limits = &Limits{Actions: id.Limits.Actions}
	}
	_, ok := p.May(id, "any", action)
	return ok || (id.Limits.Allow("any", action) && p.Rules.TeamsMayPermit(id.User, "**", action))
}

// inEveryRepository returns a copy of the rules that applies to all repositories.
func inEveryRepository(rules *policy.Access) *policy.Access {
	if rules == nil {
		return nil
	}
	widened := *rules
	widened.Private = policy.Private{}
	widened.Rules = slices.Clone(rules.Rules)
	for i := range widened.Rules {
		widened.Rules[i].Repositories = policy.Patterns{"**"}
	}
	return &widened
}
