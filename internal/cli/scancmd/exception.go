package scancmd

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
)

// Exception returns the command "exception".
func Exception() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "exception",
		Short: "Let a pull rule tolerate a vulnerability or an image, without a reload",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(exceptionAddCommand(), exceptionListCommand(), exceptionWithdrawCommand())
	return cmd
}

func exceptionFlags() target.CallFlags {
	return target.CallFlags{Registry: target.Registry{FreeArguments: true, TakesPastedName: true}}
}

type exceptionAddFlags struct {
	target.CallFlags
	rule, vulnerability, reason, expires string
}

func exceptionAddCommand() *cobra.Command {
	f := exceptionAddFlags{CallFlags: exceptionFlags()}
	cmd := &cobra.Command{
		Use:   "add URL {IMAGE | REPOSITORY --vulnerability ID} --rule NAME --expires DURATION --reason TEXT",
		Short: "Approve an exception to a pull rule",
		Long: `Approve an exception to a pull rule. It applies at once on all machines of the registry.
The rule must list the login under approvers.

With --vulnerability, the rule tolerates that vulnerability in all images of REPOSITORY,
which can be '**' for all repositories of the rule. Otherwise, the rule tolerates any fault
of one image, even a missing signature. A tag stands for the image that it points to now.` + cli.ExitHelp,
		Example: `  elliptics-registry exception add https://registry.example.com prod/shop --vulnerability CVE-2026-1234 \
    --rule production --expires 7d --reason "the parser is not reachable"`,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(f.run),
	}
	f.Add(cmd)
	cmd.Flags().StringVar(&f.rule, "rule", "", "the `name` of the pull rule, which a refusal shows")
	cmd.Flags().StringVar(&f.vulnerability, "vulnerability", "", "tolerate only the vulnerability with this `ID`, such as CVE-2026-1234")
	cmd.Flags().StringVar(&f.expires, "expires", "", "the `duration` of the exception, such as 12h or 7d; at most 90d")
	cmd.Flags().StringVar(&f.reason, "reason", "", "a line of `text` that says why the exception is acceptable")
	return cmd
}

func (f *exceptionAddFlags) run(cmd *cobra.Command, args []string) error {
	if f.rule == "" || f.expires == "" || f.reason == "" {
		return cli.Usagef("--rule, --expires, and --reason are required %s", cli.SeeHelp(cmd))
	}
	lifetime, ok := config.ParseDuration(f.expires)
	if !ok {
		return cli.Usagef("--expires: bad value %q; expected a duration, such as 12h or 7d", f.expires)
	}
	image, err := f.parseImage(args[0])
	if err != nil {
		return err
	}
	err = target.CallAndPrint(cmd, &f.CallFlags, func(client *apiclient.Client) (*exceptions.Exception, error) {
		e, err := f.add(cmd.Context(), client, image, lifetime)
		return e, suggestOfficialName(cmd.Context(), client, image.Repository, err)
	}, printException("%s: the rule %q tolerates %s in %s until %s\n"))
	if err == nil && f.vulnerability != "" && !f.JSON {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: a mistyped vulnerability is accepted too; pull the image, or open its web page, to check that it is no longer refused")
	}
	return err
}

func (f *exceptionAddFlags) add(ctx context.Context, client *apiclient.Client, image images.ImageRef, lifetime time.Duration) (*exceptions.Exception, error) {
	target, err := f.target(ctx, client, image)
	if err != nil {
		return nil, err
	}
	request := ops.AddExceptionRequest{Rule: f.rule, Repository: image.Repository, Target: target, Reason: f.reason, Expires: lifetime.String()}
	return apiclient.Do(ctx, client, ops.AddException, request)
}

// officialName returns the cache's name for an official image of Docker Hub, such as
// docker.io/library/java for java or docker.io/java. It returns "" for other names.
func officialName(repository string) string {
	name := strings.TrimPrefix(repository, "docker.io/")
	if strings.ContainsAny(name, "/*") {
		return ""
	}
	return "docker.io/library/" + name
}

// suggestOfficialName extends an error about a repository if the cache has it under its full name.
func suggestOfficialName(ctx context.Context, client *apiclient.Client, repository string, err error) error {
	official, status := officialName(repository), apiclient.Status(err)
	if official == "" || (status != http.StatusNotFound && status != http.StatusBadRequest) {
		return err
	}
	if _, missing := target.ListImages(ctx, client.Commands(), images.ImageRef{Repository: official}); missing != nil {
		return err
	}
	return fmt.Errorf("%w Did you mean %s?", err, official)
}

// parseImage parses the argument that names an image, or the repository for a vulnerability.
func (f *exceptionAddFlags) parseImage(argument string) (image images.ImageRef, err error) {
	if argument == exceptions.AllRepositories {
		image.Repository = argument
	} else if image, err = target.ParseReference(argument); err != nil {
		return image, err
	}
	isRepository := image.Tag == "" && image.Digest == ""
	switch {
	case isRepository && f.vulnerability == "":
		return image, cli.Usagef("name an image with its tag or digest, or add --vulnerability")
	case !isRepository && f.vulnerability != "":
		name := image.Repository
		if official := officialName(name); official != "" {
			name += ", or " + official + " for a cached official image"
		}
		return image, cli.Usagef("an exception for a vulnerability covers all images of a repository; give only %s", name)
	}
	return image, nil
}

// target returns the vulnerability or the digest that the exception is for.
func (f *exceptionAddFlags) target(ctx context.Context, client *apiclient.Client, image images.ImageRef) (string, error) {
	switch {
	case f.vulnerability != "":
		return f.vulnerability, nil
	case image.Digest != "":
		d, err := target.ExpandFromTags(ctx, client.Commands(), image)
		return string(d), err
	}
	d, err := client.TaggedDigest(ctx, image.Repository, image.Tag)
	return string(d), err
}

// printException returns a function that prints an exception's ID, rule, target, repository, and
// expiry in a format.
func printException(format string) func(io.Writer, *exceptions.Exception) error {
	return func(w io.Writer, e *exceptions.Exception) error {
		_, err := fmt.Fprintf(cli.PrintableLines(w), format, e.ID, e.Rule, e.Target, e.Repository, e.Until.Format(time.RFC3339))
		return err
	}
}

func exceptionListCommand() *cobra.Command {
	flags := exceptionFlags()
	cmd := &cobra.Command{
		Use:     "list URL",
		Aliases: []string{"ls"},
		Short:   "List the approved exceptions",
		Long: `List the approved exceptions that the login may withdraw, and those for repositories that
it may pull. Exceptions in the configuration file are not listed.` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (*exceptions.ExceptionList, error) {
				return apiclient.Get(cmd.Context(), client, ops.Exceptions, ops.None{})
			}, printExceptions)
		}),
	}
	flags.Add(cmd)
	return cmd
}

func printExceptions(w io.Writer, list *exceptions.ExceptionList) error {
	rows := [][]string{{"ID", "RULE", "REPOSITORY", "TOLERATES", "UNTIL", "BY", "REASON"}}
	for _, e := range list.Exceptions {
		reason := e.Reason
		if e.Ignored != "" {
			reason = fmt.Sprintf("(ignored, because %s) %s", e.Ignored, reason)
		}
		rows = append(rows, []string{e.ID, e.Rule, e.Repository, e.Target, e.Until.Format(time.RFC3339), e.By, reason})
	}
	return new(cli.DigestTable).Print(w, rows)
}

func exceptionWithdrawCommand() *cobra.Command {
	flags := exceptionFlags()
	cmd := &cobra.Command{
		Use:     "withdraw URL ID",
		Aliases: []string{"rm"},
		Short:   "End an approved exception",
		Long: `End an approved exception. This cannot be undone, but "exception add" can approve a new one.
"exception list" shows the IDs. The login must be an approver of the rule, or have the admin
permission.` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (*exceptions.Exception, error) {
				withdrawn, err := apiclient.Do(cmd.Context(), client, ops.WithdrawException, ops.WithdrawExceptionRequest{ID: args[0]})
				if err == nil {
					warnOfOtherExceptions(cmd, client, withdrawn)
				}
				return withdrawn, err
			}, printException("%s: withdrew the exception to the rule %q for %s in %s, which would have ended at %s\n"))
		}),
	}
	flags.Add(cmd)
	return cmd
}

// warnOfOtherExceptions names the exceptions that keep a withdrawn one in effect, such as its
// extension.
func warnOfOtherExceptions(cmd *cobra.Command, client *apiclient.Client, withdrawn *exceptions.Exception) {
	list, err := apiclient.Get(cmd.Context(), client, ops.Exceptions, ops.None{})
	if err != nil {
		return // The withdrawal has succeeded anyway.
	}
	for _, e := range list.Exceptions {
		if e.Overlaps(withdrawn) {
			cmd.PrintErrf("warning: the exception %s has the same rule and target, and still applies\n", cli.Printable(e.ID))
		}
	}
}
