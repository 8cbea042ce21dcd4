package accesscmd

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// showsProfiles reports whether "user list" prints more than the names, on which scripts rely.
func showsProfiles(cmd *cobra.Command, report cli.ReportFlags) bool {
	return report.JSON || cli.IsTerminal(cmd.OutOrStdout())
}

// addUsage completes the profiles of the local registry's accounts, or warns that it cannot.
func addUsage(cmd *cobra.Command, settings *config.Settings, profiles []policy.Profile) {
	if !slices.ContainsFunc(profiles, func(p policy.Profile) bool { return p.IsAccount }) {
		return
	}
	err := local.WithStorage(cmd, settings, func(s *backend.Storage) error { return accounts.New(s.Store()).AddUsage(cmd.Context(), profiles) })
	if err != nil {
		cmd.PrintErrln("warning: the days of last use cannot be read:", err)
	}
}

func printProfiles(cmd *cobra.Command, report cli.ReportFlags, list UserList) error {
	if report.JSON {
		return report.Write(cmd.OutOrStdout(), list)
	}
	rows := [][]string{{"USER", "LAST USED"}}
	for _, p := range list.Users {
		rows = append(rows, []string{p.Name, describeUsage(p)})
	}
	return new(cli.DigestTable).Print(cmd.OutOrStdout(), rows)
}

func describeUsage(p policy.Profile) string {
	switch {
	case strings.Contains(p.Name, ":"):
		return "unknown (issuer)"
	case !p.IsAccount:
		return "unknown (password file)"
	case !p.InvitedUntil.IsZero():
		return "invited until " + p.InvitedUntil.Format(time.DateOnly)
	case p.Used.IsZero():
		return "none recorded"
	}
	return p.Used.Format(time.DateOnly)
}
