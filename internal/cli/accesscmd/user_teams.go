package accesscmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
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
