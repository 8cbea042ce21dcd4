package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// TokenList is the JSON output of "token list".
type TokenList struct {
	Tokens []TokenEntry `json:"tokens"`
}

// TokenEntry describes one token in the JSON output of the "token" commands.
type TokenEntry struct {
	ops.Token
	Used string `json:"used,omitempty"` // the day of the last use, in UTC, without a time
}

func entryOf(t ops.Token) TokenEntry {
	if t.Used.IsZero() {
		return TokenEntry{Token: t}
	}
	return TokenEntry{t, t.Used.Format(time.DateOnly)}
}

// Token returns the command "token".
func Token() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Manage tokens of robots and users",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(TokenCreate(), tokenListCommand(), tokenRotateCommand(), tokenRevokeCommand())
	return cmd
}

// checkTokenOwner checks the syntax of --for.
func checkTokenOwner(name string) error {
	issuer, _, hasIssuer := strings.Cut(name, ":")
	switch {
	case !hasIssuer || tokens.IsAnyRobot(name):
		return nil
	case issuer == "robot":
		return cli.Usagef("--for: bad name %q; expected letters, digits, and . _ - / after robot:, such as robot:shop-ci", name)
	}
	return cli.Usagef("--for: %q: users of an issuer get a token by signing in; expected robot:NAME, or a user of auth.htpasswd", name)
}

// TokenCreate returns the command "create".
func TokenCreate() *cobra.Command {
	var registry target.Registry
	var request ops.CreateTokenRequest
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "create [URL] --for robot:NAME",
		Short: "Create a token, and print its secret",
		Long: `Create a token, and print its secret, which cannot be shown again. Use it as the password
of docker login or any other client, with any user name:

  elliptics-registry token create --for robot:shop-ci --repositories 'shop/**' --actions push \
    --expires 90d | docker login -u robot --password-stdin registry.example.com

policy.access determines what robot:shop-ci may do; --repositories and --actions restrict
that further. A robot outside teams needs --actions if "users" may push, or if there are
no rules. The token of a user in auth.htpasswd becomes invalid when the user is removed
or the password changes. policy.robots can limit the lifetime of a robot's tokens.
The token of a team's robot, such as robot:ci@payments, lasts 90 days by default.

All registries accept the token immediately. A file that receives it becomes private.

With a URL, the command works from any machine. The login must be a password, and the
owner must be that user, or a robot that the user manages by policy.robots or as a
team's lead.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			if request.For == "" {
				return cli.Usagef("--for is missing; name the owner, for example --for robot:shop-ci")
			}
			for _, flag := range []string{"repositories", "actions"} {
				// Reject an empty list, which would mean "unrestricted". Otherwise, an unset shell
				// variable could silently remove a restriction.
				if cli.IsEmptyList(cmd.Flag(flag)) {
					return cli.Usagef("--%s is empty; omit the flag if the token needs no such restriction", flag)
				}
			}
			if err := checkTokenOwner(request.For); err != nil {
				return err
			}
			if after, ok := config.ParseDuration(request.Expires); request.Expires != "" && (!ok || after <= 0) {
				return cli.Usagef("--expires: bad value %q; expected a duration, such as 90d or 12h", request.Expires)
			}
			return issueToken(cmd, &registry, ops.CreateToken, people.Operator.CreateToken, request, asJSON)
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().StringVar(&request.For, "for", "", "owner of the token: robot:`NAME`, an account, or a user of auth.htpasswd")
	cmd.Flags().StringVar(&request.Name, "name", "", "`name` that identifies the token, such as laptop")
	cmd.Flags().StringSliceVar(&request.Repositories, "repositories", nil, "restrict the token to repositories that match these `patterns`, such as 'shop/**'")
	cmd.Flags().StringSliceVar(&request.Actions, "actions", nil, "restrict the token to these `actions`: pull, push, delete, admin, scan, report, audit")
	cli.OfferValues(cmd, "actions", tokens.Actions...)
	cmd.Flags().StringVar(&request.Expires, "expires", "", "`duration` until the token expires, such as 90d (default: the maximum in policy.robots, or never)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the token in JSON, with its secret")
	return cmd
}

// issueToken performs an operation that creates a token, by URL or with onServer, and prints the
// token.
func issueToken[Request any](
	cmd *cobra.Command, registry *target.Registry, op ops.Op[Request, ops.NewToken],
	onServer func(people.Operator, context.Context, Request, people.Authorize) (ops.NewToken, error), request Request, asJSON bool,
) error {
	ctx := cmd.Context()
	if registry.URL != "" {
		return registry.Call(ctx, func(c *target.Connection) error {
			made, err := apiclient.Do(ctx, c.Client, op, request)
			if err != nil {
				return err
			}
			return printNewToken(cmd, made, asJSON)
		})
	}
	return withTokens(cmd, registry, func(o people.Operator, settings *config.Settings) error {
		// Only a command on the server can create a token for any user.
		made, err := onServer(o, ctx, request, func(t *tokens.Request) (err error) {
			t.By = tokens.ByCommand
			t.OwnerCredential, err = ownerCredential(ctx, o, settings, t.For)
			return err
		})
		if err != nil {
			return err
		}
		if settings.Policy.Access == nil && settings.Config.Auth.Type() == "" {
			warning := "tokens have no effect until the configuration has auth or policy.access"
			if settings.File == "" {
				warning = "no --config was given, so the token was not checked against any rules; it takes effect if the registry has auth or policy.access"
			}
			made.Warnings = append(made.Warnings, warning)
		}
		return printNewToken(cmd, made, asJSON)
	})
}

func printNewToken(cmd *cobra.Command, t ops.NewToken, asJSON bool) error {
	cli.RestrictOutput(cmd.OutOrStdout(), 0o077)
	if asJSON {
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), t)
	}
	end := "it does not expire"
	if !t.Expires.IsZero() {
		end = "it expires at " + t.Expires.Format(time.RFC3339)
	}
	messages := cli.PrintableLines(cmd.ErrOrStderr())
	fmt.Fprintf(messages, "token %s for %s; %s\n", t.ID, t.For, end)
	for _, warning := range t.Warnings {
		fmt.Fprintln(messages, "warning:", warning)
	}
	if t.IsUnrestricted() {
		fmt.Fprintln(messages, "the token is unrestricted, so it has all permissions of its owner")
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), cli.Printable(t.Secret))
	return err
}

func tokenListCommand() *cobra.Command {
	registry := target.Registry{FreeArguments: true, MayGetSecret: true}
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "list [URL]",
		Aliases: []string{"ls"},
		Short:   "List tokens, with the day of their last use",
		Long: `List the tokens of robots and users, with their owner, restrictions, expiry, and the day
of their last use. If any token was created on the web page, the list also names the
creators. Secrets are not stored. Expired tokens stay in the list for a week, or for as long
as "status" reports them.
"ended" marks a token that is invalid because its owner was removed or changed their
password. A warning follows for each token that expires within 14 days, or that does not
agree with the access rules.

With a URL, list the tokens that the login manages in that registry.` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			if registry.URL != "" {
				return registry.Call(cmd.Context(), func(c *target.Connection) error {
					list, err := c.Tokens(cmd.Context())
					if err != nil {
						return err
					}
					return printTokens(cmd, list, asJSON)
				})
			}
			return withTokens(cmd, &registry, func(o people.Operator, _ *config.Settings) error {
				list, err := o.ListTokens(cmd.Context(), func(string) bool { return true })
				return errors.Join(err, printTokens(cmd, list, asJSON))
			})
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the list in JSON")
	return cmd
}

func printTokens(cmd *cobra.Command, list []ops.Token, asJSON bool) error {
	l := &TokenList{Tokens: make([]TokenEntry, 0, len(list))}
	for _, t := range list {
		l.Tokens = append(l.Tokens, entryOf(t))
	}
	if asJSON {
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), l)
	}
	err := new(cli.DigestTable).Print(cmd.OutOrStdout(), l.rows())
	l.printWarnings(cli.PrintableLines(cmd.ErrOrStderr()))
	return err
}

func (l *TokenList) printWarnings(w io.Writer) {
	for _, t := range l.Tokens {
		if t.ExpiresSoon {
			fmt.Fprintf(w, "warning: token %s of %s expires at %s\n", t.ID, t.For, t.Expires.Format(time.RFC3339))
		}
		for _, warning := range t.Warnings {
			fmt.Fprintf(w, "warning: token %s: %s\n", t.ID, warning)
		}
	}
}

// rows returns the list as a table.
func (l *TokenList) rows() [][]string {
	rows := [][]string{{"ID", "FOR", "EXPIRES", "LAST USE", "ONLY FOR"}}
	named := slices.ContainsFunc(l.Tokens, func(t TokenEntry) bool { return t.Name != "" })
	if named {
		rows[0] = append(rows[0], "NAME")
	}
	hasCreators := slices.ContainsFunc(l.Tokens, func(t TokenEntry) bool { return t.By != "" && t.By != tokens.ByCommand })
	if hasCreators {
		rows[0] = append(rows[0], "CREATED BY")
	}
	for _, t := range l.Tokens {
		end, used := "never", "never"
		switch {
		case !t.Expires.IsZero():
			end = t.Expires.Format(time.RFC3339)
		case t.Ended:
			end = "ended"
		}
		if t.Used != "" {
			used = t.Used
		}
		only := slices.Concat(t.Actions, t.Repositories)
		if len(only) == 0 && policy.IsTeamRobot(t.For) {
			only = []string{"(its role)"}
		}
		row := []string{t.ID, t.For, end, used, cmp.Or(strings.Join(only, " "), "(unrestricted)")}
		if named {
			row = append(row, t.Name)
		}
		if hasCreators {
			row = append(row, t.By)
		}
		rows = append(rows, row)
	}
	return rows
}

func tokenRevokeCommand() *cobra.Command {
	registry := target.Registry{FreeArguments: true, MayGetSecret: true}
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "revoke [URL] ID|SECRET",
		Aliases: []string{"rm", "delete"},
		Short:   "Revoke a token",
		Long: `Revoke a token by its ID from "token list", or by its secret, for example one found in a
leak. All registries refuse the token within ten seconds. This cannot be undone.

With a URL, revoke the token in that registry, from any machine. The login can be a password of
somebody who manages the token, or a token with the permission admin.` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if registry.URL != "" {
				return registry.Call(cmd.Context(), func(c *target.Connection) error { return revokeRemoteToken(cmd, c.Client, args[0], asJSON) })
			}
			return withTokens(cmd, &registry, func(o people.Operator, _ *config.Settings) error {
				gone, err := o.RevokeToken(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				return printRevoked(cmd, gone, asJSON)
			})
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the token in JSON")
	return cmd
}

func printRevoked(cmd *cobra.Command, t ops.Token, asJSON bool) error {
	if asJSON {
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), entryOf(t))
	}
	_, err := fmt.Fprintf(cli.PrintableLines(cmd.OutOrStdout()), "revoked token %s of %s\n", t.ID, t.For)
	return err
}
