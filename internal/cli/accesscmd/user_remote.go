package accesscmd

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

const accountLoginHelp = `

The registry needs auth.accounts, and the login must be an administrator's password.` + cli.ExitHelp

func userInviteCommand() *cobra.Command {
	var flags target.CallFlags
	var request ops.InviteRequest
	cmd := &cobra.Command{
		Use:   "invite URL NAME",
		Short: "Create an account, and print the link with which its user chooses a password",
		Long: `Create an account, and print the link with which its user chooses a password. The link
works once, for seven days. Send it privately, because anybody can use it.

--reset ends the password, sessions, and tokens of an existing account, which cannot be undone.` + accountLoginHelp,
		Example: "  elliptics-registry user invite https://registry.example.com bob --group developers",
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if request.Role != "" && request.Team == "" {
				return cli.Usagef("--role needs --team")
			}
			request.Name = args[0]
			cli.RestrictOutput(cmd.OutOrStdout(), 0o077)
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (ops.Invitation, error) {
				return apiclient.Do(cmd.Context(), client, ops.Invite, request)
			}, func(w io.Writer, invitation ops.Invitation) error {
				warnOfEach(cmd, invitation.Warnings)
				for _, permission := range invitation.Permissions {
					cmd.PrintErrln("allowed:", cli.Printable(permission.String()))
				}
				cmd.PrintErrf("send this link to %q; it works once, until %s\n", invitation.Name, invitation.Expires.Format(time.RFC3339))
				_, err := fmt.Fprintln(w, invitation.URL)
				return err
			})
		}),
	}
	flags.Add(cmd)
	cmd.Flags().StringSliceVar(&request.Groups, "group", nil, "a `group` from auth.accounts.groups; can be repeated")
	cmd.Flags().StringVar(&request.Team, "team", "", "`team` that the account joins")
	cmd.Flags().StringVar(&request.Role, "role", "", "`role` in that team: reader, developer, or lead (default: reader)")
	cli.OfferValues(cmd, "role", policy.Roles...)
	cmd.Flags().BoolVar(&request.Adopt, "adopt", false, adoptUsage)
	cmd.Flags().BoolVar(&request.Reset, "reset", false, "end the password and tokens of an existing account, which keeps its teams, and by default its groups")
	return cmd
}

func userSetGroupsCommand() *cobra.Command {
	registry := target.Registry{NeedsURL: true, TakesUser: true}
	cmd := &cobra.Command{
		Use:   "set-groups URL NAME [GROUP...]",
		Short: "Replace the groups of an account",
		Long: `Replace the groups of an account with the given ones, which auth.accounts.groups must
list. Without a GROUP, the account loses all of its groups.` + accountLoginHelp,
		Args: cobra.MinimumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			name, groups := args[0], args[1:]
			err := registry.Call(cmd.Context(), func(c *target.Connection) error {
				_, err := apiclient.Do(cmd.Context(), c.Client, ops.SetGroups, ops.SetGroupsRequest{Name: name, Groups: groups})
				return err
			})
			if err == nil {
				cmd.PrintErrf("set the groups of %q to %q\n", name, groups)
			}
			return err
		}),
	}
	registry.Attach(cmd)
	return cmd
}

// acceptURL makes a command for the password file call remote instead if it is given a URL.
func acceptURL(cmd *cobra.Command, registry *target.Registry, remote func(c *target.Connection, args []string) error) {
	local := cmd.RunE
	byURL := cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		return registry.Call(cmd.Context(), func(c *target.Connection) error { return remote(c, args) })
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case registry.URL == "":
			return local(cmd, args)
		case cmd.Flags().Changed("file"):
			return cli.Usagef("a URL cannot be combined with --file")
		}
		return byURL(cmd, args)
	}
	registry.Attach(cmd)
}

func listRemoteUsers(cmd *cobra.Command, c *target.Connection) error {
	directory, notices, err := c.Directory(cmd.Context())
	if err != nil {
		return err
	}
	if directory == nil {
		return cli.Usagef("listing the users requires the admin or the audit permission")
	}
	warnOfEach(cmd, notices)
	var names []string
	for _, user := range slices.Concat(directory.Users, directory.Accounts) {
		names = append(names, user.Name)
	}
	profiles, err := c.Profiles(cmd.Context())
	if err != nil {
		cmd.PrintErrln("warning: the users of issuers cannot be read:", err)
	}
	for _, p := range profiles {
		names = append(names, p.Name)
	}
	printUsers(cmd, names)
	return nil
}

func warnOfEach(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		cmd.PrintErrln("warning:", cli.Printable(warning))
	}
}

// warnWithAdvice is like warnOfEach, but completes the commands that the warnings suggest.
func warnWithAdvice(registry *target.Registry, warnings []string) {
	for _, warning := range warnings {
		registry.Cmd.PrintErrln("warning:", cli.Printable(registry.CompleteAdvice(warning)))
	}
}
