package accesscmd

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Team returns the command "team".
func Team() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "team",
		Short: "Manage teams, and their members and robots",
		Long: `Manage teams, which need policy.teams. A team owns the repositories in PREFIX/TEAM.
Its readers may pull them, and its developers may also push. Its leads may also delete and
restore images, and manage the members and robots.

Only administrators create and remove teams. Every change needs a password, not a token.` + cli.ExitHelp,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(teamCreateCommand(), teamListCommand(), teamAddCommand(), teamRmMemberCommand(), teamRmCommand())
	return cmd
}

// sendTeamChange makes a command complete a change from its arguments TEAM [MEMBER], send it, and
// print the result of confirm.
func sendTeamChange(cmd *cobra.Command, change *apiclient.TeamChange, confirm func(apiclient.ChangedTeam) string) *cobra.Command {
	flags := target.NewCallFlags(target.DailyFamily)
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		change.Team = args[0]
		if len(args) > 1 {
			change.Member = args[1]
		}
		return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (apiclient.ChangedTeam, error) {
			return client.Commands().ChangeTeam(cmd.Context(), *change)
		}, func(w io.Writer, t apiclient.ChangedTeam) error {
			_, err := fmt.Fprintln(w, confirm(t))
			warnOfEach(cmd, t.Warnings)
			return err
		})
	})
	flags.Add(cmd)
	return cmd
}

func teamCreateCommand() *cobra.Command {
	change := apiclient.TeamChange{Action: apiclient.CreateTeam}
	cmd := &cobra.Command{
		Use:     "create URL TEAM",
		Short:   "Create a team",
		Example: "  elliptics-registry team create https://registry.example.com payments --lead priya",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&change.Lead, "lead", "", "existing `user` who becomes the first lead")
	cmd.Flags().BoolVar(&change.Adopt, "adopt", false, "give the team the images that its namespace already has, including deleted ones")
	return sendTeamChange(cmd, &change, func(t apiclient.ChangedTeam) string {
		return fmt.Sprintf("created the team %q, which owns %s", t.Name, t.Namespace)
	})
}

func teamRmCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rm URL TEAM",
		Short: "Remove a team with its members and robots, but keep its images",
		Args:  cobra.ExactArgs(1),
	}
	return sendTeamChange(cmd, &apiclient.TeamChange{Action: apiclient.RemoveTeam}, func(t apiclient.ChangedTeam) string {
		return fmt.Sprintf("removed the team %q; its images stay in %s", t.Name, t.Namespace)
	})
}

func teamAddCommand() *cobra.Command {
	change := apiclient.TeamChange{Action: apiclient.AddMember}
	cmd := &cobra.Command{
		Use:   "add URL TEAM MEMBER --role ROLE",
		Short: "Add a member or a robot to a team, or change its role",
		Long: `Add a member or a robot to a team, or change its role. MEMBER is one exact name:

  bob                  an account, or a user of the password file
  company:ann          a user or a CI job of the issuer "company"
  group:company:staff  a user group of that issuer
  robot:ci@TEAM        the team's own robot, which this creates; see "token create"
  robot:ci@OTHER       another team's robot, only as a reader
  robot:deploy         a robot that belongs to no team
  users                everybody with a login, only as a reader`,
		Example: "  elliptics-registry team add https://registry.example.com payments bob --role developer",
		Args:    cobra.ExactArgs(2),
	}
	cmd.Flags().StringVar(&change.Role, "role", "", "`role` of the member: reader, developer, or lead")
	cli.OfferValues(cmd, "role", policy.Roles...)
	return sendTeamChange(cmd, &change, func(t apiclient.ChangedTeam) string {
		return fmt.Sprintf("%q is now a %s of the team %q", change.Member, change.Role, t.Name)
	})
}

func teamRmMemberCommand() *cobra.Command {
	change := apiclient.TeamChange{Action: apiclient.RemoveMember}
	cmd := &cobra.Command{
		Use:   "rm-member URL TEAM MEMBER",
		Short: "Remove a member or a robot from a team",
		Args:  cobra.ExactArgs(2),
	}
	return sendTeamChange(cmd, &change, func(t apiclient.ChangedTeam) string {
		return fmt.Sprintf("removed %q from the team %q", change.Member, t.Name)
	})
}

func teamListCommand() *cobra.Command {
	flags := target.NewCallFlags(target.DailyFamily)
	cmd := &cobra.Command{
		Use:         "list URL",
		Short:       "List your teams with their members; administrators see all teams",
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (apiclient.TeamList, error) {
				return client.Teams(cmd.Context())
			}, printTeams)
		}),
	}
	flags.Add(cmd)
	return cmd
}

func printTeams(w io.Writer, list apiclient.TeamList) error {
	rows := [][]string{{"TEAM", "MEMBER", "ROLE"}}
	for _, t := range list.Teams {
		name := t.Name
		if t.Suspended {
			name += " (suspended)"
		}
		members := slices.Concat(t.Members, t.Robots)
		if len(members) == 0 {
			rows = append(rows, []string{name, "-", "-"})
		}
		for _, m := range members {
			rows = append(rows, []string{name, m.Name, string(m.Role)})
		}
	}
	return new(cli.DigestTable).Print(w, rows)
}
