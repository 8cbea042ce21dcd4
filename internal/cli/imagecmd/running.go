package imagecmd

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// Running returns the command "running".
func Running() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "running",
		Short: "Tell a registry which images run, so that it keeps them",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(runningReportCommand(), runningListCommand(), runningConfirmCommand(), runningRemoveCommand())
	return cmd
}

func runningReportCommand() *cobra.Command {
	flags := target.CallFlags{Registry: target.Registry{FreeArguments: true}}
	var file string
	var hosts []string
	cmd := &cobra.Command{
		Use:   "report URL ENVIRONMENT",
		Short: "Replace the list of images that run in an environment",
		Long: `Replace the list of images that run in an environment, such as a cluster or a host.
Retention and the cache keep these images until seven days after they have left the list.

The standard input is Kubernetes objects in JSON, or one image reference on each line.
Only the references are sent to the registry. The login needs the report permission.
Missing images do not affect the exit status.` + cli.ExitHelp,
		Example: `  kubectl get pods,deployments,replicasets,statefulsets,daemonsets,jobs,cronjobs -A -o json > list.json &&
    elliptics-registry running report https://registry.example.com production --file list.json`,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if err := running.CheckName(args[0]); err != nil {
				return cli.UsageError{Err: err}
			}
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (*running.Receipt, error) {
				list, err := readWorkloads(cmd, file)
				if err != nil {
					return nil, cli.UsageError{Err: err}
				}
				warnOfIgnored(cmd.ErrOrStderr(), "local image IDs, which name no repository", list.IDs)
				warnOfIgnored(cmd.ErrOrStderr(), "invalid image references", list.Invalid)
				warnOfIgnored(cmd.ErrOrStderr(), "images outside of containers", list.Ignored)
				if list.Partial {
					fmt.Fprintln(cmd.ErrOrStderr(), `warning: the input is only one page of a longer list (see metadata.continue); use "kubectl get -o json", which reads all pages`)
				}
				receipt, err := client.ReportRunning(cmd.Context(), args[0], list, hosts)
				if err != nil {
					return nil, err
				}
				receipt.Missing = slices.DeleteFunc(receipt.Missing, func(m running.Missing) bool { return isWrongGuess(m, list) })
				return receipt, nil
			}, func(w io.Writer, r *running.Receipt) error { return printReceipt(w, &flags.Registry, r) })
		}),
	}
	flags.Add(cmd)
	cmd.Flags().StringVar(&file, "file", "", "read this `file` instead of the standard input")
	cmd.Flags().StringSliceVar(&hosts, "host", nil, "another host `name` under which the images name this registry; can be repeated")
	return cmd
}

// isWrongGuess reports whether an image is missing only because it was inferred from the digest
// that a node knows for the same image in another registry.
func isWrongGuess(m running.Missing, list *workload.List) bool {
	return m.Deleted.IsZero() && slices.ContainsFunc(list.Inferred, func(name string) bool { return strings.HasSuffix(name, "/"+m.Image) })
}

func readWorkloads(cmd *cobra.Command, file string) (*workload.List, error) {
	in := cmd.InOrStdin()
	if file != "" {
		f, err := os.Open(file)
		if err != nil {
			return nil, fmt.Errorf("--file: %w", err)
		}
		defer f.Close()
		in = f
	} else if f, ok := in.(*os.File); ok && cli.IsTerminal(f) {
		return nil, fmt.Errorf("there is no input; pipe the output of kubectl or docker into this command, or use --file %s", cli.SeeHelp(cmd))
	}
	return workload.Read(in)
}

func warnOfIgnored(w io.Writer, what string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(w, "warning: ignored %s: %s\n", what, cli.Printable(cli.FirstFew(items)))
	}
}

func printReceipt(w io.Writer, registry *target.Registry, r *running.Receipt) error {
	e := r.Environment
	fmt.Fprintf(w, "%s: %s of this registry, and %d of other registries", e.Name, cli.Plural(e.Images, "reference"), r.Others)
	if r.Others > 0 {
		fmt.Fprintf(w, " (%s)", cli.FirstFew(r.OtherHosts))
	}
	fmt.Fprintln(w)
	if len(r.Denied) > 0 {
		fmt.Fprintf(w, "denied: the login lacks the report permission for %s; check policy.access, and a token's own repositories\n", cli.FirstFew(r.Denied))
	}
	if e.Unconfirmed > 0 {
		confirm := target.CommandLine([]string{"running", "confirm", registry.URL, e.Name}) // without the reporter's token
		fmt.Fprintf(w, "unconfirmed: keeping %s until an administrator runs: %s\n", cli.Plural(e.Unconfirmed, "earlier reference"), confirm)
	}
	for _, m := range r.Missing {
		switch {
		case !m.Until.IsZero():
			image, _ := imageadmin.ParseReference(m.Image)
			image.Digest = cmp.Or(m.Digest, image.Digest)
			fmt.Fprintf(w, "missing: %s was deleted %s; to restore it until %s: %s\n",
				m.Image, humanize.Time(m.Deleted), m.Until.Format(time.RFC3339), registry.Suggest("undelete", image.String()))
		case !m.Deleted.IsZero():
			fmt.Fprintf(w, "missing: %s was deleted %s; push it again\n", m.Image, humanize.Time(m.Deleted))
		default:
			fmt.Fprintf(w, "missing: %s is not in this registry\n", m.Image)
		}
	}
	return nil
}

func runningListCommand() *cobra.Command {
	flags := target.CallFlags{Registry: target.Registry{FreeArguments: true}}
	cmd := &cobra.Command{
		Use:     "list URL",
		Aliases: []string{"ls"},
		Short:   "List the environments",
		Long: `List the environments. An administrator sees all of them, and a reporter sees its own.

The columns count tags and digests. RUNNING were in the last report. DEPARTED have left
the list, and are kept for a rollback. UNCONFIRMED are kept until "running confirm".` + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (*running.EnvironmentList, error) {
				return apiclient.Get(cmd.Context(), client, ops.Environments, ops.None{})
			}, printEnvironments)
		}),
	}
	flags.Add(cmd)
	return cmd
}

func printEnvironments(w io.Writer, list *running.EnvironmentList) error {
	rows := [][]string{{"ENVIRONMENT", "REPORTER", "REPORTED", "RUNNING", "DEPARTED", "UNCONFIRMED"}}
	for _, e := range list.Environments {
		reported := humanize.Time(e.Reported)
		if e.Stale {
			reported += " (stale)"
		}
		rows = append(rows, []string{e.Name, cmp.Or(e.Reporter, "-"), reported, strconv.Itoa(e.Images), strconv.Itoa(e.Departed), strconv.Itoa(e.Unconfirmed)})
	}
	return new(cli.DigestTable).Print(w, rows)
}

func runningConfirmCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "confirm URL ENVIRONMENT",
		Short: "Confirm that an environment's list has shrunk",
		Long: `Confirm that the images that an environment's reports omit no longer run. The registry
asks for this when a list has shrunk by half, has lost all digests, or is only one page, or
when its reporter has lost a permission. The images are kept for seven more days. The login
needs the admin permission.` + cli.ExitHelp,
	}
	return withRelease(cmd, ops.ConfirmEnvironment, "%s: keeping %s for seven more days\n")
}

func runningRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "rm URL ENVIRONMENT",
		Aliases: []string{"remove", "delete"},
		Short:   "Remove an environment",
		Long: `Remove an environment. Its images lose their protection immediately, and any reporter
can use its name again. This cannot be undone, but a new report protects the images that it
lists, if they still exist. The login needs the admin permission.` + cli.ExitHelp,
	}
	return withRelease(cmd, ops.RemoveEnvironment, "removed %s, which protected %s\n")
}

// withRelease adds flags and a RunE to "running confirm" or "running rm". Both commands release
// images that the registry protects because an environment has reported them as running.
//
// message is the format string for the command's output. Its arguments are the environment's name
// and a count such as "3 references".
func withRelease(cmd *cobra.Command, release ops.Op[ops.EnvironmentRequest, *running.Release], message string) *cobra.Command {
	flags := target.CallFlags{Registry: target.Registry{FreeArguments: true}}
	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
		return target.CallAndPrint(cmd, &flags, func(client *apiclient.Client) (*running.Release, error) {
			return apiclient.Do(cmd.Context(), client, release, ops.EnvironmentRequest{Environment: args[0]})
		}, func(w io.Writer, r *running.Release) error {
			_, err := fmt.Fprintf(w, message, r.Environment, cli.Plural(r.Images, "reference"))
			return err
		})
	})
	flags.Add(cmd)
	return cmd
}
