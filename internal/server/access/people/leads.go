package people

import (
	"context"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// LastLead returns a warning if a member is a team's only lead. Robots do not count, because they
// manage nothing, and neither do local users who no longer exist.
func (o Operator) LastLead(ctx context.Context, t *policy.Team, member string) (warnings []string) {
	if t.Members[member].Role != policy.Lead || tokens.IsAnyRobot(member) {
		return nil
	}
	local, err := o.LocalUsers(ctx)
	for name, other := range t.Members {
		if name == member || other.Role != policy.Lead || tokens.IsAnyRobot(name) {
			continue
		}
		isOfIssuer := o.Issuers.HasUser(strings.TrimPrefix(name, "group:"))
		if isOfIssuer || err != nil || t.RoleOf(local[name]) == policy.Lead {
			return nil
		}
	}
	return []string{fmt.Sprintf("the team %s has no lead left, so only administrators can manage it", t.Name)}
}

// lastLeadOfAny is LastLead for all teams.
func (o Operator) lastLeadOfAny(ctx context.Context, name string) (warnings []string) {
	current, err := o.Tokens.Teams().Read(ctx)
	if err != nil || !o.Rules.Access.HasTeams() {
		return nil // A removal must not depend on its warnings.
	}
	for _, t := range current.All() {
		warnings = append(warnings, o.LastLead(ctx, t.Team, name)...)
	}
	return warnings
}

// onlyAdministrator returns a warning if no other local user is an administrator. Call it before
// the removal of an account.
func (o Operator) onlyAdministrator(ctx context.Context, name string) (warnings []string) {
	local, err := o.LocalUsers(ctx)
	if err != nil {
		return nil // A removal must not depend on its warnings.
	}
	if _, exists := local[name]; !exists { // The password file has already lost the user.
		local[name] = policy.User{Name: name}
	}
	if OnlyAdministrator(o.Rules.Access, local) != name {
		return nil
	}
	return []string{fmt.Sprintf("no administrator with a password is left without %s, so add another one on the server", name)}
}

// OnlyAdministrator returns the name of the administrator among users, unless they have none or
// several.
func OnlyAdministrator(rules *policy.Access, users map[string]policy.User) (name string) {
	for _, u := range users {
		if _, isAdmin := rules.Allows(u, "", policy.Admin); !isAdmin {
			continue
		}
		if name != "" {
			return ""
		}
		name = u.Name
	}
	return name
}
