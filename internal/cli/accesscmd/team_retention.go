package accesscmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

// RetentionChange is the result of "team retention set" and "team retention rm".
type RetentionChange struct {
	Preview *ops.RetentionPreview `json:"preview,omitempty"` // nil if all rules are removed
	Saved   *ops.TeamRetention    `json:"saved,omitempty"`   // nil if nothing was changed
	// WouldRemove lists the team's rules in a dry run of "rm --all".
	WouldRemove []ops.RetentionRule `json:"would_remove,omitempty"`

	namespace string // of WouldRemove
}

func teamRetentionCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retention",
		Short: "Manage a team's own retention rules",
		Long: `Manage a team's own retention rules, which need policy.teams.retention. A change stops
the previous rules at once, and the new ones start a day later.` + cli.ExitHelp,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(retentionListCommand(), retentionSetCommand(), retentionRmCommand())
	return cmd
}

func retentionListCommand() *cobra.Command {
	var flags target.CallFlags
	cmd := &cobra.Command{
		Use:         "list URL TEAM",
		Aliases:     []string{"show"},
		Short:       "List a team's own retention rules",
		Args:        cobra.ExactArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (ops.TeamRetention, error) {
				return client.TeamRetention(cmd.Context(), args[0])
			}, printRetention)
		}),
	}
	flags.Add(cmd)
	return cmd
}

func retentionSetCommand() *cobra.Command {
	var edit ops.PreviewRetentionRequest
	var newest int
	var consent cli.Consent
	cmd := &cobra.Command{
		Use:   "set URL TEAM RULE --tags PATTERN",
		Short: "Add or replace a rule that deletes old tags",
		Long: `Add or replace a rule that deletes old tags. It replaces the whole rule of that name, so
repeat each flag that should stay. The preview names the tags that would be deleted.

The rules start a day later, so there is time to undo the change. "undelete" restores a
deleted tag for a day, or as long as storage.elliptics.keepdeleted says.` + cli.ConsentHelp + cli.ExitHelp,
		Example: "  elliptics-registry team retention set https://registry.example.com payments reviews --tags 'pr-*' --pulled 14d",
		Args:    cobra.ExactArgs(2),
	}
	cmd.Flags().StringSliceVar(&edit.Repositories, "repositories", nil, "`patterns` relative to the team's namespace (default: all)")
	cmd.Flags().StringSliceVar(&edit.Tags, "tags", nil, "`patterns` of the tags to delete")
	cmd.Flags().StringSliceVar(&edit.Except, "except", nil, "`patterns` of the tags to ignore")
	cmd.Flags().IntVar(&newest, "newest", 0, "keep the `N` newest tags in each repository")
	cmd.Flags().StringVar(&edit.Pushed, "pushed", "", "keep the tags pushed within this `period`")
	cmd.Flags().StringVar(&edit.Pulled, "pulled", "", "keep the tags pushed or pulled within this `period`")
	return sendRetentionChange(cmd, &consent, func(ctx context.Context, client *apiclient.Client, args []string) (RetentionChange, error) {
		for name, period := range map[string]string{"pushed": edit.Pushed, "pulled": edit.Pulled} {
			if period == "" && cmd.Flags().Changed(name) { // An unset variable must not delete more.
				return RetentionChange{}, cli.Usagef("--%s needs a period, such as 30d", name)
			}
		}
		edit.Team = args[0]
		edit.Name = args[1]
		edit.Newest = json.Number(strconv.Itoa(newest))
		return previewAndSave(ctx, client, edit, &consent)
	})
}

func retentionRmCommand() *cobra.Command {
	var consent cli.Consent
	var all bool
	cmd := &cobra.Command{
		Use:   "rm URL TEAM {RULE | --all}",
		Short: "Remove one rule, or all of them",
		Long: `Remove one rule. The other rules may then delete the tags that it has kept, so the
preview names those tags.` + cli.ConsentHelp + `

--all removes all of the team's rules at once. That deletes no tags, so it needs no --yes.

To undo a removal, set the rules again; "team retention list" shows them beforehand.` + cli.ExitHelp,
		Args: cobra.RangeArgs(1, 2),
	}
	cmd.Flags().BoolVar(&all, "all", false, "remove all of the team's rules at once")
	return sendRetentionChange(cmd, &consent, func(ctx context.Context, client *apiclient.Client, args []string) (RetentionChange, error) {
		hasRule := len(args) == 2
		if hasRule == all {
			return RetentionChange{}, cli.Usagef("give either the name of a rule, or --all to remove all of the team's rules")
		}
		if hasRule {
			return previewAndSave(ctx, client, ops.PreviewRetentionRequest{Team: args[0], Name: args[1], Remove: true}, &consent)
		}
		consent.Yes = true
		if consent.IsPreview() {
			current, err := client.TeamRetention(ctx, args[0])
			return RetentionChange{WouldRemove: current.Rules, namespace: current.Namespace}, err
		}
		saved, err := apiclient.Do(ctx, client, ops.RemoveRetention, ops.TeamRequest{Team: args[0]})
		return RetentionChange{Saved: &saved}, err
	})
}

// sendRetentionChange makes a command call change, and print its result.
func sendRetentionChange(
	cmd *cobra.Command, consent *cli.Consent, change func(ctx context.Context, client *apiclient.Client, args []string) (RetentionChange, error),
) *cobra.Command {
	var flags target.CallFlags
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (RetentionChange, error) {
			result, err := change(cmd.Context(), client, args)
			if result.Preview != nil {
				for _, warning := range result.Preview.Warnings {
					cli.PrintWarning(cmd, warning)
				}
			}
			return result, err
		}, printRetentionChange)
	})
	flags.Add(cmd)
	consent.Attach(cmd, "save the previewed rules", "nothing was changed; to save these rules, add --yes")
	return cmd
}

func previewAndSave(ctx context.Context, client *apiclient.Client, edit ops.PreviewRetentionRequest, consent *cli.Consent) (RetentionChange, error) {
	preview, err := client.Commands().PreviewRetention(ctx, edit)
	if err != nil {
		return RetentionChange{Preview: &preview}, err
	}
	if consent.IsPreview() {
		return RetentionChange{Preview: &preview}, nil
	}
	saved, err := apiclient.Do(ctx, client, ops.SaveRetention, preview.Save)
	return RetentionChange{Preview: &preview, Saved: &saved}, err
}

func printRetentionChange(w io.Writer, change RetentionChange) error {
	if p := change.Preview; p != nil {
		for _, t := range p.Tags {
			if t.Kept {
				t.Why += "; a rule of the configuration would have kept it"
			}
			fmt.Fprintf(w, "would delete %s:%s (%s)\n", t.Repository, t.Tag, t.Why)
		}
		fmt.Fprintf(w, "tags to delete at %s: %d, of which the configuration's rules would have kept %d\n", p.Starts.Format(time.RFC3339), p.Count, p.KeptCount)
		for _, u := range p.Forecast.Items {
			fmt.Fprintf(w, "expires after %s: %s\n", u.From.Format(time.RFC3339), u.Name())
		}
		if p.Forecast.Count() > 0 {
			fmt.Fprintln(w, "later, retention", p.Forecast.Summary())
		}
		fmt.Fprintln(w, "more tags follow as new ones are pushed, and an image is deleted with its last tag")
		for _, name := range p.Followed {
			fmt.Fprintf(w, "skipped %s, which is followed; the rules will apply to it a day after its promotion\n", name)
		}
		if p.Replaced != nil {
			fmt.Fprintln(w, "the new rule replaces this one:")
			if err := printRetentionRules(w, p.Namespace, []ops.RetentionRule{*p.Replaced}); err != nil {
				return err
			}
			fmt.Fprintln(w, "the team's rules after the change:")
		}
	}
	if change.Saved != nil {
		return printRetention(w, *change.Saved)
	}
	if change.Preview != nil {
		return printRetentionRules(w, change.Preview.Namespace, change.Preview.Rules)
	}
	fmt.Fprintln(w, "would remove", cli.Plural(len(change.WouldRemove), "rule"))
	return printRetentionRules(w, change.namespace, change.WouldRemove)
}

func printRetention(w io.Writer, r ops.TeamRetention) error {
	err := printRetentionRules(w, r.Namespace, r.Rules)
	if len(r.Rules) > 0 {
		fmt.Fprintf(w, "saved by %s; in effect from %s\n", r.By, r.Starts.Format(time.RFC3339))
	}
	if r.Stopped != "" {
		fmt.Fprintln(w, "the team's rules delete nothing, because", r.Stopped)
	}
	return err
}

func printRetentionRules(w io.Writer, namespace string, rules []ops.RetentionRule) error {
	if len(rules) == 0 {
		_, err := fmt.Fprintln(w, "no retention rules")
		return err
	}
	rows := [][]string{{"RULE", "REPOSITORIES", "TAGS", "EXCEPT", "KEEPS"}}
	for _, r := range rules {
		repositories := joinComplete(namespace, r.Repositories)
		rows = append(rows, []string{r.Name, repositories, strings.Join(r.Tags, ","), cmp.Or(strings.Join(r.Except, ","), "-"), r.Keeps()})
	}
	return new(cli.DigestTable).Print(w, rows)
}
