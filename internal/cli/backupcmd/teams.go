package backupcmd

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
)

// This file keeps the teams of a backup from arriving under rules that open them to every login.

// checkTeamIsClosed refuses a team among the tokens of a backup if "team create" would refuse it,
// because a rule opens its namespace. rules may be nil.
func checkTeamIsClosed(rules *policy.Access, stored []byte) error {
	namespace := teams.SavedNamespace(stored)
	if rules == nil || namespace == "" {
		return nil
	}
	if err := rules.CheckNamespace(namespace); err != nil {
		return cli.Usagef("nothing was imported, because the backup has a team, and %w", err)
	}
	return nil
}

// isUnprotectedTeam returns a test for the tokens of a backup. It selects the teams that the
// settings open, and all teams if the settings have no logins, because "init" may add them later.
func isUnprotectedTeam(s *config.Settings) func(stored []byte) bool {
	hasLogins, rules := s.HasLogins(), s.Policy.Access
	return func(stored []byte) bool {
		if hasLogins {
			return checkTeamIsClosed(rules, stored) != nil
		}
		return teams.SavedNamespace(stored) != ""
	}
}

func requireRules(s *config.Settings) error {
	return exposure.RequireRules(s, traffic.ReadHabits(s).HadSection)
}

type restoreFunc = func(ctx context.Context, stored []byte) (restored bool, err error)

// requiringRules makes restore mark the data directory before it stores an unprotected team.
func requiringRules(s *config.Settings, isUnprotected func(stored []byte) bool, restore restoreFunc) restoreFunc {
	return func(ctx context.Context, stored []byte) (bool, error) {
		if isUnprotected(stored) {
			if err := requireRules(s); err != nil {
				return false, err
			}
		}
		return restore(ctx, stored)
	}
}
