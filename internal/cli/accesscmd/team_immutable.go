package accesscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// ImmutableChange is the result of "team immutable add".
type ImmutableChange struct {
	Preview ops.ImmutablePreview `json:"preview"`
	Saved   *ops.TeamImmutable   `json:"saved,omitempty"` // nil if nothing was changed
}

func teamImmutableCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "immutable",
		Short: "Manage a team's own immutable tags",
		Long: `Manage a team's own immutability rules. Adding one needs policy.teams.immutable. It then
applies until it is removed, even if that key is turned off.` + cli.ExitHelp,
		Args: cobra.NoArgs,
	}
	list := &cobra.Command{Use: "list URL TEAM", Short: "List a team's own immutability rules", Args: cobra.ExactArgs(1), Annotations: cli.ReadOnly()}
	callWithArgs(list, printImmutable, func(ctx context.Context, client *apiclient.Client, args []string) (ops.TeamImmutable, error) {
		return client.TeamImmutable(ctx, args[0])
	})
	rm := &cobra.Command{
		Use:   "rm URL TEAM RULE",
		Short: "Remove a rule, so that its tags can be moved and deleted again",
		Long: `Remove a rule, so that its tags can be moved and deleted again, also by retention rules.
To undo this, add the rule again. It then protects the tags as they are at that time.` + cli.ExitHelp,
		Args: cobra.ExactArgs(2),
	}
	callWithArgs(rm, printImmutable, onTeamItem(ops.RemoveImmutable))
	cmd.AddCommand(list, immutableAddCommand(), rm)
	return cmd
}

// callWithArgs makes a command call a running registry, and print the result.
func callWithArgs[Result any](
	cmd *cobra.Command, show func(io.Writer, Result) error, call func(ctx context.Context, client *apiclient.Client, args []string) (Result, error),
) {
	var flags target.CallFlags
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (Result, error) { return call(cmd.Context(), client, args) }, show)
	})
	flags.Add(cmd)
}

// onTeamItem returns a call for the arguments TEAM and NAME.
func onTeamItem[Result any](op ops.Op[ops.TeamItemRequest, Result]) func(context.Context, *apiclient.Client, []string) (Result, error) {
	return func(ctx context.Context, client *apiclient.Client, args []string) (Result, error) {
		return apiclient.Do(ctx, client, op, ops.TeamItemRequest{Team: args[0], Name: args[1]})
	}
}

func immutableAddCommand() *cobra.Command {
	var rule ops.ImmutableRequest
	var consent cli.Consent
	cmd := &cobra.Command{
		Use:   "add URL TEAM RULE --tags PATTERN",
		Short: "Add a rule that makes tags immutable",
		Long: `Add a rule that makes tags immutable, so that nobody can move or delete them. The preview
names the existing tags that the rule covers.` + cli.ConsentHelp + cli.ExitHelp,
		Example: "  elliptics-registry team immutable add https://registry.example.com payments releases --tags 'v*'",
		Args:    cobra.ExactArgs(2),
	}
	cmd.Flags().StringSliceVar(&rule.Repositories, "repositories", nil, "`patterns` relative to the team's namespace (default: all)")
	cmd.Flags().StringSliceVar(&rule.Tags, "tags", nil, "`patterns` of the tags to protect")
	cmd.Flags().StringSliceVar(&rule.Except, "except", nil, "`patterns` of the tags that may still change")
	callWithArgs(cmd, printImmutableChange, func(ctx context.Context, client *apiclient.Client, args []string) (change ImmutableChange, err error) {
		rule.Team = args[0]
		rule.Name = args[1]
		change.Preview, err = apiclient.Do(ctx, client, ops.PreviewImmutable, rule)
		if err == nil && !consent.IsPreview() {
			change.Saved = new(ops.TeamImmutable)
			*change.Saved, err = apiclient.Do(ctx, client, ops.AddImmutable, rule)
		}
		return change, err
	})
	consent.Attach(cmd, "add the previewed rule", "nothing was changed; to add the rule, add --yes")
	return cmd
}

func printImmutableChange(w io.Writer, change ImmutableChange) error {
	p := change.Preview
	for _, t := range p.Tags {
		spared := ""
		if t.Retention != "" {
			spared = fmt.Sprintf(" (the retention rule %q can no longer delete it)", t.Retention)
		}
		fmt.Fprintf(w, "covers %s:%s%s\n", t.Repository, t.Tag, spared)
	}
	fmt.Fprintf(w, "existing tags that the rule covers: %d, of which retention can no longer delete %d\n", p.Count, p.SparedCount)
	for _, name := range p.Followed {
		fmt.Fprintf(w, "skipped %s, which is followed; the rule will apply to it after its promotion\n", name)
	}
	if change.Saved != nil {
		return printImmutable(w, *change.Saved)
	}
	return nil
}

func printImmutable(w io.Writer, own ops.TeamImmutable) error {
	if len(own.Rules) == 0 {
		_, err := fmt.Fprintln(w, "no immutability rules")
		return err
	}
	rows := [][]string{{"RULE", "REPOSITORIES", "TAGS", "EXCEPT", "ADDED BY"}}
	for _, r := range own.Rules {
		rows = append(rows, []string{r.Name, joinComplete(own.Namespace, r.Repositories), joinOrDash(r.Tags), joinOrDash(r.Except), r.By})
	}
	return new(cli.DigestTable).Print(w, rows)
}

// joinComplete joins the patterns of a team's repositories with their namespace.
func joinComplete(namespace string, relative []string) string {
	return strings.Join(policy.Selection{Repositories: relative}.Below(namespace), ",")
}

func joinOrDash(patterns []string) string {
	return cmp.Or(strings.Join(patterns, ","), "-")
}
