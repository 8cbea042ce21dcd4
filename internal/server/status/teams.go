package status

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

var (
	teamsSuspended = problem.Define("teams-suspended", problem.Notice)
	teamsExposed   = problem.Define("teams-exposed", problem.Warning)
)

// suspendedTeamNotices reports the teams whose namespaces the configuration no longer offers.
func (m *Monitor) suspendedTeamNotices(ctx context.Context) ([]problem.Problem, error) {
	rules := m.loaded.Load().Policy.Access
	if !rules.HasTeams() {
		return nil, nil
	}
	current, err := m.registry.Tokens.Teams().Recent(ctx)
	if err != nil {
		return nil, nil // Other checks report damage and an unavailable storage.
	}
	var suspended []string
	for _, t := range current.All() {
		if !rules.IsActive(t.Team) {
			suspended = append(suspended, fmt.Sprintf("%s (created in %s)", t.Name, t.Namespace))
		}
	}
	if len(suspended) == 0 {
		return nil, nil
	}
	return []problem.Problem{teamsSuspended.New("These teams grant nothing, because policy.teams no longer gives them their namespaces: "+problem.Examples(suspended),
		`Undo the change, or list their namespaces in policy.teams.namespaces, and reload the registry. Remove obsolete teams with "team rm".`)}, nil
}

// exposedTeamProblems reports the teams that could not be created under the current rules.
func (m *Monitor) exposedTeamProblems(ctx context.Context) ([]problem.Problem, error) {
	rules := m.loaded.Load().Policy.Access
	if !rules.HasTeams() {
		return nil, nil
	}
	current, err := m.registry.Tokens.Teams().Recent(ctx)
	if err != nil {
		return nil, nil // Other checks report damage and an unavailable storage.
	}
	var exposed []string
	for _, t := range current.All() {
		if overriding := rules.RulesOverriding(t.Namespace); rules.IsActive(t.Team) && len(overriding) > 0 {
			exposed = append(exposed, fmt.Sprintf("%s (rule %q)", t.Name, overriding[0]))
		}
	}
	if len(exposed) == 0 {
		return nil, nil
	}
	return []problem.Problem{teamsExposed.New("An access rule lets every login push or delete in the repositories of these teams: "+problem.Examples(exposed),
		"In policy.access, "+policy.OverridingAdvice(rules.TeamPrefix)+". Then reload the registry.")}, nil
}
