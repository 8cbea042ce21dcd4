package scancmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/scanner"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

type scanFlags struct {
	target         target.Registry
	with           string
	vex            []string
	jobs           int
	every, timeout time.Duration
	all, json      bool
}

// Scan returns the command "scan".
func Scan() *cobra.Command {
	f := scanFlags{target: target.Registry{FreeArguments: true, NeedsURL: true, API: target.APIFlags{PodmanIsOptional: true}}}
	cmd := &cobra.Command{
		Use:   "scan URL --with SCANNER",
		Short: "Scan a running registry's images with Trivy or Grype",
		Long: `Scan the images of the registry at URL for vulnerabilities, and store the results in
the registry. New images are scanned first. An image is scanned again daily while it
runs, or was pushed or pulled in the last 30 days. The login needs the scan permission.

With --every, an image whose pull waits for its scan is taken at once, whatever the interval.

Each image is downloaded to a temporary directory, and is scanned once for all of its
copies. The scanner's own environment variables, such as GRYPE_DB_CACHE_DIR, configure its
database, which is updated at the start, and then hourly.

With --vex, the scanner omits the findings that your VEX documents declare harmless. All
images are scanned again when the documents change. Statements that are attached to an image
are never used.

Findings do not affect the exit status, but a failed scan counts as a problem.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(f.run),
	}
	f.target.Attach(cmd)
	cmd.Flags().StringVar(&f.with, "with", "", "the `scanner`: grype, trivy, the path of either program, or auto for whichever is installed")
	cli.OfferValuesOrFiles(cmd, "with", "grype", "trivy", "auto")
	cmd.Flags().StringArrayVar(&f.vex, "vex", nil, "a `file` with VEX statements for the scanner, such as OpenVEX; can be repeated")
	cmd.Flags().DurationVar(&f.every, "every", 0, "keep running, and check for due images at this `interval`, such as 10s")
	cmd.Flags().IntVar(&f.jobs, "jobs", 1, "scan this `number` of images at a time; use one job for each free core")
	cmd.Flags().DurationVar(&f.timeout, "timeout", scanner.DefaultTimeout, "`time` limit for downloading and scanning one image")
	cmd.Flags().BoolVar(&f.all, "all", false, "scan every image again, even if it is not due")
	cmd.Flags().BoolVar(&f.json, "json", false, "print a line of JSON for each image")
	return cmd
}

func (f *scanFlags) run(cmd *cobra.Command, _ []string) error {
	switch {
	case f.with == "":
		return cli.Usagef("--with is required; give grype or trivy")
	case f.jobs < 1:
		return cli.Usagef("--jobs must be at least 1; use one job for each free core")
	case f.timeout <= 0:
		return cli.Usagef("--timeout must be positive, such as 15m")
	case cmd.Flags().Changed("every") && f.every < time.Second:
		return cli.Usagef("--every must be at least 1s")
	case f.all && f.every > 0:
		return cli.Usagef("--all scans every image once, so it cannot be combined with --every")
	}
	tool, err := scanner.FindTool(f.with)
	if err != nil {
		return cli.Usagef("--with: %v", err)
	}
	if warning := tool.Warning(); warning != "" {
		cmd.PrintErrln("warning:", warning)
	}
	if _, err := scanner.ReadVEX(f.vex); err != nil {
		return cli.Usagef("--vex: %v", err)
	}
	return f.target.Call(cmd.Context(), func(c *target.Connection) error { return f.scan(cmd, c, tool) })
}

func (f *scanFlags) scan(cmd *cobra.Command, c *target.Connection, tool *scanner.Tool) error {
	opt := c.PullOptions(c.Login)
	opt.Header = http.Header{scans.Header: {"1"}}
	source, err := remote.NewClient(opt)
	if err != nil {
		return cli.UsageError{Err: err}
	}
	defer source.Close()
	scanned, failed := 0, 0
	s := &scanner.Scanner{Tool: tool, Registry: c.Client, Source: source, Jobs: f.jobs, VEXFiles: f.vex, Timeout: f.timeout, Done: func(o scanner.Outcome) {
		scanned++
		if o.Failure != "" {
			failed++
		}
		f.print(cmd.OutOrStdout(), o)
	}}
	s.Warn = func(warning string) { cmd.PrintErrln("warning:", cli.Printable(warning)) }
	if f.every > 0 {
		f.watch(cmd, s)
		return nil // A signal is the normal way to end the command.
	}
	switch err := s.Run(cmd.Context(), f.all); {
	case errors.Is(err, scanner.ErrNoRepositories):
		return cli.ProblemsError{Err: err}
	case err != nil:
		return err
	case failed > 0:
		return cli.ProblemsError{Err: fmt.Errorf("%d of %s failed", failed, cli.Plural(scanned, "scan"))}
	case scanned == 0 && !f.json:
		fmt.Fprintln(cmd.OutOrStdout(), "No image is due for a scan.")
	}
	return nil
}

// watch scans until the command is stopped. It prints an error only if it differs from the previous
// error.
func (f *scanFlags) watch(cmd *cobra.Command, s *scanner.Scanner) {
	previous := ""
	s.Watch(cmd.Context(), f.every, func(err error) {
		message := ""
		if err != nil {
			message = f.target.Explain(err).Error()
		}
		if message != "" && message != previous {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s; trying again every %s\n", cli.Printable(message), max(f.every, scanner.ErrorPause))
		}
		previous = message
	})
}

func (f *scanFlags) print(out io.Writer, o scanner.Outcome) {
	if f.json {
		// Ignore write errors, because the registry stores the scan result whether or not it is
		// printed.
		_ = cli.WriteJSONLine(out, o)
		return
	}
	parts := []string{cli.Plural(o.Packages, "package")}
	for level := range scan.Critical + 1 {
		if n := o.Findings.At(scan.Critical - level); n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, scan.Critical-level))
		}
	}
	switch {
	case o.Failure != "":
		parts = []string{"failed: " + o.Failure}
	case o.Findings.Total() > 0, o.System.IsUnchecked():
	case o.Packages == 0:
		parts = []string{"no packages recognized"}
	default:
		parts = append(parts, "no findings")
	}
	if system := cmp.Or(o.System.Warning(), o.System.Name); system != "" {
		parts[len(parts)-1] += " (" + system + ")"
	}
	if o.Suppressed > 0 {
		parts = append(parts, fmt.Sprintf("%d suppressed by VEX", o.Suppressed))
	}
	fmt.Fprintf(out, "%s@%s: %s\n", o.Repository, cli.ShortDigest(o.Digest), cli.Printable(strings.Join(parts, ", ")))
}
