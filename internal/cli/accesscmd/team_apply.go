package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/teamfile"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// AppliedTeams is the JSON output of "team apply".
type AppliedTeams struct {
	ops.TeamPlan
	Applied int `json:"applied"` // how many of the changes were made
}

type teamApplyFlags struct {
	target.CallFlags
	dryRun, check, removeRobots, keepTokens, allTeams bool
}

func teamApplyCommand() *cobra.Command {
	var flags teamApplyFlags
	cmd := &cobra.Command{
		Use:   "apply URL FILE",
		Short: "Make teams and their members match a file",
		Long: `Make the teams in a file match it. "team list --yaml" prints such a file:

  teams:
    payments:
      lead: [priya]
      developer: [bob, "robot:ci@payments"]
      reader: [users]

The command checks the whole file first. It then creates missing teams, sets the roles, and
removes the members that a team's lists lack, whom you can add again. A team's own robots are
removed only with --remove-robots, because the end of their tokens cannot be undone. Teams
that the file omits are untouched, and no team is ever removed. --dry-run and --check name
those teams, and with --all-teams, they are a difference that makes the exit status 1.

As with "team rm-member", a removal revokes the tokens that the person has created for the
team's own robots. --dry-run lists them.

Changes need the password of an administrator, or of the teams' lead. A token with the admin
permission suffices for --dry-run and --check.

Exit status: 0 the teams match the file, or --dry-run found that it can be applied, 1 a robot
stays, a member is inactive, a team is suspended, or --check or --all-teams found differences,
2 the file or the login was refused, 3 the command did not finish, so run it again.`,
		Example: "  elliptics-registry team apply https://registry.example.com teams.yml --dry-run",
		Args:    cobra.ExactArgs(1),
		RunE:    cli.WithExitStatus(func(cmd *cobra.Command, args []string) error { return flags.run(cmd, args[0]) }),
	}
	cli.DryRunVar(cmd.Flags(), &flags.dryRun, "print the changes, but make none")
	cmd.Flags().BoolVar(&flags.check, "check", false, "change nothing, and exit with 1 if the teams differ from the file")
	cmd.Flags().BoolVar(&flags.removeRobots, "remove-robots", false, "also remove a team's own robots that the file lacks, which ends their tokens")
	cmd.Flags().BoolVar(&flags.keepTokens, "keep-tokens", false, keepTokensUsage)
	cmd.Flags().BoolVar(&flags.allTeams, "all-teams", false, "exit with 1 if the registry has a team that the file omits")
	flags.FreeArguments = true
	flags.GivesVerdict = true
	flags.Add(cmd)
	return cmd
}

// readTeamFile parses the file before it is sent, so that a wrong file, which may hold secrets,
// never leaves this machine.
func readTeamFile(path string) (string, error) {
	text, err := yamldoc.ReadFile(path)
	if err != nil {
		return "", cli.UsageError{Err: err}
	}
	if _, err := teamfile.Parse(text); err != nil {
		return "", cli.Usagef("%s: %w", path, err)
	}
	return string(credentials.ToUTF8(text)), nil
}

func (f *teamApplyFlags) run(cmd *cobra.Command, path string) error {
	text, err := readTeamFile(path)
	if err != nil {
		return err
	}
	return f.Call(cmd.Context(), func(c *target.Connection) error {
		request := ops.PlanTeamsRequest{File: text, RemoveRobots: f.removeRobots, KeepTokens: f.keepTokens, AllTeams: f.allTeams}
		plan, err := apiclient.Do(cmd.Context(), c.Client, ops.PlanTeams, request)
		if err != nil {
			return err
		}
		report := cli.ReportFlags{JSON: f.JSON}
		out := report.Text(cmd.OutOrStdout())
		result := AppliedTeams{TeamPlan: plan}
		switch {
		case len(plan.Mistakes) > 0:
			err = refuseTeamFile(cmd, path, plan.Mistakes)
		case len(plan.Changes) == 0:
			fmt.Fprintln(out, "nothing to change")
		case f.dryRun || f.check:
			for _, change := range plan.Changes {
				fmt.Fprintln(out, "would", describeTeamChange(change))
			}
			warnOfEach(cmd, plan.Warnings)
		default:
			err = result.apply(cmd, c.Client, out, ops.Leaving{KeepTokens: f.keepTokens})
		}
		if namesOmitted := f.dryRun || f.check || f.allTeams; namesOmitted && len(plan.Omitted) > 0 {
			fmt.Fprintf(out, "the file omits %s: %s\n", english.Plural(len(plan.Omitted), "team", ""), strings.Join(plan.Omitted, ", "))
		}
		warnOfEach(cmd, plan.Problems)
		if err == nil {
			err = f.verdict(plan)
		}
		return errors.Join(err, report.Write(cmd.OutOrStdout(), result))
	})
}

func refuseTeamFile(cmd *cobra.Command, path string, mistakes []ops.FileMistake) error {
	for _, m := range mistakes {
		fmt.Fprintf(cli.PrintableLines(cmd.ErrOrStderr()), "%s: line %d: %s\n", path, m.Line, m.Message)
	}
	return cli.Usagef("nothing was changed, because %s has %s", path, english.Plural(len(mistakes), "mistake", ""))
}

// apply stops at the first failure, because later changes rely on the earlier ones.
func (a *AppliedTeams) apply(cmd *cobra.Command, client *apiclient.Client, out io.Writer, leaving ops.Leaving) error {
	a.Warnings = nil // The plan has only predicted them.
	for _, change := range a.Changes {
		changed, err := client.ChangeTeam(cmd.Context(), change, leaving)
		if err != nil {
			return fmt.Errorf("made %d of %s, but could not %s: %w", a.Applied, english.Plural(len(a.Changes), "change", ""), describeTeamChange(change), err)
		}
		a.Applied++
		a.Warnings = append(a.Warnings, changed.Warnings...)
		fmt.Fprintln(out, describeTeamChange(change))
		warnOfEach(cmd, changed.Warnings)
	}
	fmt.Fprintln(out, "made", english.Plural(a.Applied, "change", ""))
	return nil
}

func (f *teamApplyFlags) verdict(plan ops.TeamPlan) error {
	isOnlyPreview := f.dryRun && !f.check
	switch {
	case f.check && len(plan.Changes) > 0:
		return cli.ProblemsError{Err: errors.New("the teams differ from the file; apply the file, or correct it")}
	case f.allTeams && len(plan.Omitted) > 0:
		return cli.ProblemsError{Err: errors.New(`the registry has teams that the file omits; add them to the file, or remove them with "team rm"`)}
	case len(plan.Problems) > 0 && !isOnlyPreview:
		return cli.ProblemsError{Err: fmt.Errorf("the file cannot resolve %s; see the warnings", english.Plural(len(plan.Problems), "problem", ""))}
	}
	return nil
}

func describeTeamChange(c ops.TeamChange) string {
	switch c.Action {
	case ops.TeamCreated:
		return fmt.Sprintf("create the team %q", c.Team)
	case ops.MemberAdded:
		return fmt.Sprintf("add %q to the team %q as a %s", c.Member, c.Team, c.Role)
	case ops.MemberRemoved:
		return fmt.Sprintf("remove the %s %q from the team %q", c.Previous, c.Member, c.Team)
	default:
		return fmt.Sprintf("%s %q in the team %q from %s to %s", c.Action, c.Member, c.Team, c.Previous, c.Role)
	}
}
