package status

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var teamsSuspended = problem.Define("teams-suspended", problem.Notice)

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
