package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const probeHelp = `Test the registry at URL as a client does: log in, upload 3 MiB, move a tag, pull it, and verify
the bytes. This finds failures that "status" cannot see, as in DNS or a proxy. If a step fails,
the command names it and its likely cause.

The login needs only the permission to push to REPOSITORY. The tag, by default "probe", alternates
between two fixed images, so the registry does not grow. The command never replaces another image.
Probes that can run at the same time need different tags.

Exit status: 0 all steps passed, 1 a step failed, 2 wrong usage.`

// Probe returns the command "probe".
func Probe() *cobra.Command {
	registry := target.Registry{NeedsURL: true}
	var opt probe.Options
	var timeout time.Duration
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "probe URL REPOSITORY[:TAG]",
		Short: "Test a registry with a login, a push, and a pull",
		Long:  probeHelp,
		Example: `  elliptics-registry probe https://registry.example.com monitoring/probe
  elliptics-registry probe https://cache.example.com docker.io/library/alpine:3 --read-only`,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			opt.Repository, opt.Tag, _ = strings.Cut(args[0], ":")
			opt.Tag = cmp.Or(opt.Tag, "probe")
			if images.CheckRepository(opt.Repository) != nil || images.CheckTag(opt.Tag) != nil {
				return cli.Usagef("the second argument must be REPOSITORY or REPOSITORY:TAG, such as monitoring/probe")
			}
			if timeout <= 0 {
				return cli.Usagef("--timeout must be positive, such as 1m")
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			report, err := runProbe(ctx, &registry, opt)
			if err != nil {
				return err
			}
			if asJSON {
				err = (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), report)
			} else {
				printProbe(cmd.OutOrStdout(), report)
			}
			if err == nil && !report.OK {
				err = cli.ProblemsError{Err: fmt.Errorf("the step %q failed. %s", report.Failed, report.Cause)}
			}
			return err
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().BoolVar(&opt.ReadOnly, "read-only", false, "push nothing, and pull whichever image has the tag")
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "how long all steps together may take")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func runProbe(ctx context.Context, registry *target.Registry, opt probe.Options) (report probe.Report, err error) {
	err = registry.Call(ctx, func(c *target.Connection) (err error) {
		opt.User, opt.Password, err = c.Login(ctx, false)
		if err == nil {
			report = probe.Run(ctx, c.Base, c.Transport, opt)
		}
		return err
	})
	return report, err
}

func printProbe(out io.Writer, report probe.Report) {
	for _, step := range report.Steps {
		result := "ok"
		if step.Name == report.Failed {
			result = "failed: " + cli.Printable(report.Error)
		}
		fmt.Fprintf(out, "%-8s %7.3fs  %s\n", step.Name, step.Seconds, result)
	}
}
