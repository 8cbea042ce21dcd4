package accesscmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

// mayHaveTeams is like mayHaveAccounts, for teams.
func mayHaveTeams(settings *config.Settings) bool {
	return settings != nil && settings.Policy.Access.HasTeams() && hasStorage(settings)
}

// readTeams is like readAccounts, for teams.
func readTeams(cmd *cobra.Command, settings *config.Settings) *teams.Snapshot {
	if !mayHaveTeams(settings) {
		return new(teams.Snapshot)
	}
	var current *teams.Snapshot
	err := local.WithStorage(cmd, settings, func(s *backend.Storage) (err error) {
		current, err = teams.New(s.Store()).Read(cmd.Context())
		return err
	})
	if err != nil {
		cmd.PrintErrln("warning: the teams are ignored:", err)
		return new(teams.Snapshot)
	}
	return current
}

// leftoverMemberships describes the roles that a new user of the password file inherits.
func leftoverMemberships(current *teams.Snapshot, name string) (warnings []string) {
	for _, t := range current.All() {
		if role := t.RoleOf(policy.User{Name: name}); role != "" {
			const text = `%q inherits the role %s in the team %q from an earlier user with this name; "team rm-member" ends that`
			warnings = append(warnings, fmt.Sprintf(text, name, role, t.Name))
		}
	}
	return warnings
}
