package access

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// withTeams lets the stored teams take part in the decisions about a user, for one request.
func (a *Authorizer) withTeams(ctx context.Context, user policy.User) policy.User {
	if user.Name != "" && a.rules.Load().HasTeams() {
		user.TeamSource = a.opt.Teams.Lookup(ctx)
	}
	return user
}

// checkListing fails if a request lists repositories while the teams cannot be read, because
// clients take a missing repository for a deleted one.
func checkListing(user policy.User, access []api.Access) error {
	if isForRepository(access) || len(access) == 0 || slices.Contains(access, api.PullAny) {
		return nil
	}
	user.Teams()
	return user.TeamsErr()
}
