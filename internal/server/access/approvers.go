package access

import (
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
)

// Approves reports whether an identity may approve exceptions to a pull rule in a repository, or in
// exceptions.AllRepositories. A token that is restricted to certain actions never may, and one that
// is restricted to certain repositories may only within those.
func (a *Authorizer) Approves(id Identity, rule *policy.PullRule, repository string) bool {
	if l := id.Limits; l != nil {
		covers := len(l.Repositories) == 0 || repository != exceptions.AllRepositories && l.Repositories.Match(repository)
		if len(l.Actions) > 0 || !covers {
			return false
		}
	}
	return a != nil && a.rules.Load().Approves(rule, id.User)
}
