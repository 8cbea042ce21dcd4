package accesscmd

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/teamfile"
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
	cmd.AddCommand(teamCreateCommand(), teamListCommand(), teamApplyCommand(), teamAddCommand(), teamRmMemberCommand(), teamRmCommand())
	cmd.AddCommand(teamRetentionCommand(), teamImmutableCommand(), teamWebhookCommand())
	return cmd
}

// sendTeamChange makes a command send a request, and print the result of confirm. It stores the
// command's arguments in the given fields of the request.
func sendTeamChange[Request any](
	cmd *cobra.Command, op ops.Op[Request, ops.ChangedTeam], request *Request, fields []*string, confirm func(ops.ChangedTeam) string,
) *cobra.Command {
	var flags target.CallFlags
	cmd.Args = cobra.ExactArgs(len(fields))
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		for i, field := range fields {
			*field = args[i]
		}
		return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (ops.ChangedTeam, error) {
			return apiclient.Do(cmd.Context(), client, op, *request)
		}, func(w io.Writer, t ops.ChangedTeam) error {
			_, err := fmt.Fprintln(w, confirm(t))
			warnOfEach(cmd, t.Warnings)
			return err
		})
	})
	flags.Add(cmd)
	return cmd
}

func teamCreateCommand() *cobra.Command {
	var change ops.CreateTeamRequest
	cmd := &cobra.Command{
		Use:     "create URL TEAM",
		Short:   "Create a team",
		Example: "  elliptics-registry team create https://registry.example.com payments --lead priya",
	}
	cmd.Flags().StringVar(&change.Lead, "lead", "", "existing `user` who becomes the first lead")
	cmd.Flags().BoolVar(&change.Adopt, "adopt", false, "give the team the images that its namespace already has, including deleted ones")
	return sendTeamChange(cmd, ops.CreateTeam, &change, []*string{&change.Team}, func(t ops.ChangedTeam) string {
		return fmt.Sprintf("created the team %q, which owns %s", t.Name, t.Namespace)
	})
}

func teamRmCommand() *cobra.Command {
	var change ops.TeamRequest
	cmd := &cobra.Command{
		Use:   "rm URL TEAM",
		Short: "Remove a team with its members and robots, but keep its images",
		Long: `Remove a team with its members' roles, its robots and their tokens, its retention rules,
and its webhooks. Its images stay, but its members lose the access that the team gave them.
A team with immutability rules cannot be removed.

This cannot be undone. A new team with the same name inherits nothing, and gets the images
only with "team create --adopt".` + cli.ExitHelp,
	}
	return sendTeamChange(cmd, ops.RemoveTeam, &change, []*string{&change.Team}, func(t ops.ChangedTeam) string {
		return fmt.Sprintf("removed the team %q; its images stay in %s", t.Name, t.Namespace)
	})
}

func teamAddCommand() *cobra.Command {
	var change ops.AddMemberRequest
	cmd := &cobra.Command{
		Use:     "add URL TEAM MEMBER --role ROLE",
		Aliases: []string{"add-member"},
		Short:   "Add a member or a robot to a team, or change its role",
		Long: `Add a member or a robot to a team, or change its role. MEMBER is one exact name:

  bob                  an account, or a user of the password file
  company:ann          a user or a CI job of the issuer "company"
  group:company:staff  a user group of that issuer
  robot:ci@TEAM        the team's own robot, which this creates; see "token create"
  robot:ci@OTHER       another team's robot, only as a reader
  robot:deploy         a robot that belongs to no team
  users                everybody with a login, only as a reader`,
		Example: "  elliptics-registry team add https://registry.example.com payments bob --role developer",
	}
	cmd.Flags().StringVar(&change.Role, "role", "", "`role` of the member: reader, developer, or lead")
	cli.OfferValues(cmd, "role", policy.Roles...)
	return sendTeamChange(cmd, ops.AddMember, &change, []*string{&change.Team, &change.Member}, func(t ops.ChangedTeam) string {
		return fmt.Sprintf("%q is now a %s of the team %q", change.Member, change.Role, t.Name)
	})
}

func teamRmMemberCommand() *cobra.Command {
	var change ops.RemoveMemberRequest
	cmd := &cobra.Command{
		Use:     "rm-member URL TEAM MEMBER",
		Aliases: []string{"remove-member", "delete-member"},
		Short:   "Remove a member or a robot from a team",
		Long: `Remove a member or a robot from a team. The role ends on all machines within ten seconds,
and "team add" gives it back. The rules and webhooks that a lead has created for the team stay
in effect, and the command lists them.

The tokens that a person has created or last rotated for the team's own robots are revoked, and
so are all tokens of a removed robot of the team. That cannot be undone. --dry-run lists the
person's tokens, so that you can rotate them first.` + cli.ExitHelp,
	}
	addLeavingFlags(cmd, &change.Leaving)
	return sendTeamChange(cmd, ops.RemoveMember, &change, []*string{&change.Team, &change.Member}, func(t ops.ChangedTeam) string {
		return fmt.Sprintf("%s %q from the team %q", removedOrWould(change.Leaving), change.Member, t.Name)
	})
}

func teamListCommand() *cobra.Command {
	var flags target.CallFlags
	var asYAML bool
	cmd := &cobra.Command{
		Use:         "list URL [TEAM]",
		Short:       "List your teams with their members; administrators see all teams",
		Args:        cobra.MaximumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			printList := printTeams
			if asYAML {
				printList = func(w io.Writer, list apiclient.TeamList) error { return teamfile.Write(w, list.Teams) }
			}
			if asYAML && flags.JSON {
				return cli.Usagef("--yaml cannot be combined with --json")
			}
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (apiclient.TeamList, error) {
				list, notices, err := client.Teams(cmd.Context())
				if err == nil && len(args) == 1 {
					list, err = onlyTeam(list, args[0])
				}
				warnOfEach(cmd, slices.Concat(notices, inactiveRoles(list)))
				return list, err
			}, printList)
		}),
	}
	cmd.Flags().BoolVar(&asYAML, "yaml", false, `print a file for "team apply"`)
	flags.Add(cmd)
	return cmd
}

func onlyTeam(list apiclient.TeamList, name string) (apiclient.TeamList, error) {
	for i, t := range list.Teams {
		if t.Name == name {
			list.Teams = list.Teams[i : i+1]
			return list, nil
		}
	}
	return apiclient.TeamList{}, cli.ProblemsError{Err: fmt.Errorf(`there is no team %q that you may see; "team list" shows yours`, name)}
}

// inactiveRoles describes the listed roles that grant nothing.
func inactiveRoles(list apiclient.TeamList) (warnings []string) {
	for _, t := range list.Teams {
		for _, m := range t.Members {
			if m.Inactive != "" {
				warnings = append(warnings, fmt.Sprintf("the role of %q in the team %q grants nothing, because %s", m.Name, t.Name, m.Inactive))
			}
		}
	}
	return warnings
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
