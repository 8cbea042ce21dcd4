package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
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
	err := withStorage(cmd, settings, func(s *backend.Storage) (err error) {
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

// finishRemoval ends the memberships of a removed user, and describes the tokens of robots that the
// user has created. A failing storage is only a warning, because the user can no longer log in.
func finishRemoval(cmd *cobra.Command, settings *config.Settings, name string) (warnings []string) {
	if settings == nil || settings.Policy.Access == nil || !hasStorage(settings) {
		return nil
	}
	err := withStorage(cmd, settings, func(s *backend.Storage) error {
		store := localTokens(settings, s)
		if err := store.Teams().RemoveUser(cmd.Context(), name); err != nil {
			return err
		}
		list, err := store.ListOf(cmd.Context(), tokens.IsAnyRobot)
		for _, t := range list {
			if t.By == name && !t.Ended {
				warnings = append(warnings, tokens.LeftBehind(t.ID, t.For.Name, name))
			}
		}
		return err
	})
	if err != nil {
		warnings = append(warnings, "the user may still be in teams, or have created tokens of robots: "+err.Error())
	}
	return warnings
}
