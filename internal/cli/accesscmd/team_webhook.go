package accesscmd

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

func teamWebhookCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "webhook",
		Short: "Manage a team's webhooks",
		Long:  `Manage a team's webhooks, which can go to the addresses in policy.teams.webhooks.` + cli.ExitHelp,
		Args:  cobra.NoArgs,
	}
	list := &cobra.Command{Use: "list URL TEAM", Short: "List a team's webhooks, and their latest deliveries", Args: cobra.ExactArgs(1), Annotations: cli.ReadOnly()}
	callWithArgs(list, printWebhooks, func(ctx context.Context, client *apiclient.Client, args []string) (ops.TeamWebhooks, error) {
		return client.TeamWebhooks(ctx, args[0])
	})
	rm := &cobra.Command{
		Use:   "rm URL TEAM WEBHOOK",
		Short: "Remove a webhook, with the events that wait for it",
		Long: `Remove a webhook, with its secret and the events that wait for it. This cannot be undone.
A new webhook with the same name gets a new secret.` + cli.ExitHelp,
		Args: cobra.ExactArgs(2),
	}
	callWithArgs(rm, printWebhooks, onTeamItem(ops.RemoveWebhook))
	cmd.AddCommand(list, webhookAddCommand(), webhookTestCommand(), rm)
	return cmd
}

func webhookAddCommand() *cobra.Command {
	var hook ops.AddWebhookRequest
	cmd := &cobra.Command{
		Use:     "add URL TEAM WEBHOOK --to RECEIVER",
		Short:   "Add a webhook, and print the secret that signs its events",
		Example: "  elliptics-registry team webhook add https://registry.example.com payments deploy --to https://ci.example.com/hook --tags 'v*'",
		Args:    cobra.ExactArgs(2),
	}
	cmd.Flags().StringVar(&hook.URL, "to", "", "`URL` of the receiver")
	cmd.Flags().StringVar(&hook.Format, "format", "distribution", "`format` of the events: distribution, cloudevents, or chat")
	cmd.Flags().StringSliceVar(&hook.Actions, "actions", []string{"push"}, "`actions` to send: push, delete, or vulnerability")
	cmd.Flags().StringSliceVar(&hook.Repositories, "repositories", nil, "`patterns` relative to the team's namespace (default: all)")
	cmd.Flags().StringSliceVar(&hook.Tags, "tags", nil, "`patterns` of the tags (default: all events, even those without a tag)")
	headerFile := cmd.Flags().String("header-file", "", "`file` with one header for each request, such as \"Authorization: Bearer TOKEN\"")
	cli.OfferValues(cmd, "format", "distribution", "cloudevents", "chat")
	cli.OfferValues(cmd, "actions", "push", "delete", "vulnerability")
	show := func(w io.Writer, added ops.NewWebhook) error {
		fmt.Fprintf(cmd.ErrOrStderr(), "added the webhook %q to %s; its secret is shown only now\n", added.Name, added.Origin)
		_, err := fmt.Fprintln(w, added.Secret)
		return err
	}
	callWithArgs(cmd, show, func(ctx context.Context, client *apiclient.Client, args []string) (_ ops.NewWebhook, err error) {
		if hook.URL == "" {
			return ops.NewWebhook{}, cli.Usagef("--to needs the URL of the receiver")
		}
		if cmd.Flags().Changed("header-file") {
			if hook.Header, hook.HeaderValue, err = readHeader(*headerFile); err != nil {
				return ops.NewWebhook{}, err
			}
		}
		hook.Team = args[0]
		hook.Name = args[1]
		cli.RestrictOutput(cmd.OutOrStdout(), 0o077)
		return apiclient.Do(ctx, client, ops.AddWebhook, hook)
	})
	return cmd
}

func readHeader(file string) (name, value string, _ error) {
	text, err := credentials.ReadText(file)
	if err != nil {
		return "", "", cli.Usagef("--header-file: %v", err)
	}
	name, value, ok := strings.Cut(string(text), ":")
	if !ok {
		return "", "", cli.Usagef(`--header-file: %s needs one line of the form "NAME: VALUE"`, file)
	}
	return name, strings.TrimSpace(value), nil
}

func webhookTestCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "test URL TEAM WEBHOOK", Short: `Send an event with the action "test"`, Args: cobra.ExactArgs(2)}
	show := func(w io.Writer, d ops.Delivery) error {
		_, err := fmt.Fprintln(w, "sent a test:", d.Outcome)
		return err
	}
	callWithArgs(cmd, show, func(ctx context.Context, client *apiclient.Client, args []string) (ops.Delivery, error) {
		d, err := onTeamItem(ops.TestWebhook)(ctx, client, args)
		if err == nil && !d.Accepted {
			return d, cli.ProblemsError{Err: fmt.Errorf("the receiver has not accepted the test: %s", d.Outcome)}
		}
		return d, err
	})
	return cmd
}

func webhookState(h ops.Webhook) string {
	switch {
	case h.Stopped != "":
		return "stopped"
	case h.IsFailing():
		return "failing"
	case h.Last == nil:
		return "-"
	}
	return "ok"
}

func printWebhooks(w io.Writer, own ops.TeamWebhooks) error {
	if len(own.Webhooks) == 0 {
		_, err := fmt.Fprintln(w, "no webhooks")
		return err
	}
	rows := [][]string{{"WEBHOOK", "TO", "ACTIONS", "REPOSITORIES", "TAGS", "STATE", "WAITING", "LOST"}}
	for _, h := range own.Webhooks {
		rows = append(rows, []string{
			h.Name, h.Origin, joinOrDash(h.Actions), joinComplete(own.Namespace, h.Repositories), joinOrDash(h.Tags),
			webhookState(h), strconv.Itoa(h.Waiting), strconv.Itoa(h.Lost),
		})
	}
	err := new(cli.DigestTable).Print(w, rows)
	for _, h := range own.Webhooks {
		if h.Stopped != "" {
			fmt.Fprintf(w, "the webhook %q sends nothing, because %s\n", h.Name, h.Stopped)
		} else if h.IsFailing() {
			retry := ""
			if !h.NextAttempt.IsZero() {
				retry = "; the next attempt is at " + h.NextAttempt.Format(time.RFC3339)
			}
			fmt.Fprintf(w, "the webhook %q has failed at %s: %s%s\n", h.Name, h.Last.Time.Format(time.RFC3339), h.Last.Outcome, retry)
		}
	}
	for _, d := range own.Deliveries {
		fmt.Fprintf(w, "%s %s: %s %s: %s\n", d.Time.Format(time.RFC3339), d.Webhook, d.Action, strings.TrimSuffix(d.Repository+":"+d.Tag, ":"), d.Outcome)
	}
	return err
}
