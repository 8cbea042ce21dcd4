package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	serverstatus "github.com/elliptics-registry/elliptics-registry/internal/server/status"
)

const statusHelp = `List the problems of the registry at URL, each with its cause and its remedy. The login needs the
permission admin. In a cluster, the machine that answers asks all the others, so URL can be that
of a load balancer. Notices, such as a single failure, do not affect the exit status.

Without a URL, check the registry that runs on this machine. That needs no login, but access to
its data directory. A registry without a data directory needs a login.

Exit status: 0 no problems, 1 problems, 2 wrong usage or login, 3 the registry did not answer.`

// Status returns the command "status".
func Status() *cobra.Command {
	registry := target.Registry{FreeArguments: true, GivesVerdict: true, AsksLocalServer: true}
	var asJSON, isQuiet bool
	cmd := &cobra.Command{
		Use:         "status [URL]",
		Short:       "List the problems of a running registry, and their remedies",
		Long:        statusHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) (err error) {
			var status problem.Status
			if registry.URL == "" {
				status, err = localStatus(cmd.Context(), &registry)
			} else {
				status, err = remoteStatus(cmd.Context(), &registry)
			}
			if err != nil {
				return err
			}
			if isQuiet {
				status.Notices = []problem.Problem{}
			}
			switch {
			case asJSON:
				err = (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), status)
			case !isQuiet || status.Verdict != problem.OK:
				err = printStatus(cmd.OutOrStdout(), status, &registry)
			}
			if err == nil && status.Verdict != problem.OK {
				err = cli.ProblemsError{Err: errors.New("the registry needs attention")}
			}
			return err
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.Flags().BoolVarP(&isQuiet, "quiet", "q", false, "omit the notices, and print no text if there is no problem, as for cron")
	return cmd
}

var errNoAdmin = cli.Usagef(`the status requires the permission admin; give an administrator's token with --token-file, or use "docker login"`)

func remoteStatus(ctx context.Context, registry *target.Registry) (status problem.Status, err error) {
	err = registry.Call(ctx, func(c *target.Connection) (err error) {
		status, err = c.Problems(ctx)
		status, err = completeStatus(ctx, c.Client, status, err, `Read its log, or run "status" without a URL on its machine.`)
		if err == nil {
			status = certs.WithServedCertificate(status, c.Certificate())
		}
		return err
	})
	return status, explainSilence(err, "")
}

func localStatus(ctx context.Context, registry *target.Registry) (status problem.Status, err error) {
	flags := &registry.Settings
	flags.FindInstalled()
	settings, err := flags.Load()
	if err != nil && flags.Config != "" && !flags.Given("data") {
		return status, cli.Usagef("%w\nto check a running registry without this file, give its URL, or its data directory with --data", err)
	}
	if err != nil {
		return status, err
	}
	key, err := statusKey(settings)
	if err != nil {
		return status, err
	}
	status, err = requestLocalStatus(ctx, settings, registry, key)
	next, keyErr := statusKey(settings)
	if keyErr != nil && err != nil {
		return status, keyErr // The registry has stopped meanwhile.
	}
	if next != key && next != "" { // A starting registry has written its key while the request waited.
		return requestLocalStatus(ctx, settings, registry, next)
	}
	if dir := settings.Storage.Embedded; errors.Is(err, errNoAdmin) && key == "" && dir != "" {
		err = fmt.Errorf("%s has no status.key, so %w", dir, err)
	}
	return status, err
}

// requestLocalStatus asks the registry on this machine for its status. Without a key, it logs in.
func requestLocalStatus(ctx context.Context, settings *config.Settings, registry *target.Registry, key string) (status problem.Status, err error) {
	if running, ok := withRunningAddress(settings); ok {
		settings = running
	}
	network, address, self, err := selfAddress(settings)
	if err != nil {
		return status, err
	}
	base, err := url.Parse(self)
	if err != nil {
		return status, err
	}
	base.Path = settings.Config.HTTP.Prefix
	public, err := url.Parse(cmp.Or(settings.Config.HTTP.Host, base.String()))
	if err != nil {
		public = base
	}
	transport := apiclient.LocalTransport(network, address, target.ClientCertificates(public.String()))
	login := registry.API.LoginFor(target.Endpoint{Base: public, Transport: transport})
	if key != "" {
		login = func(context.Context, bool) (user, password string, err error) { return "status", key, nil }
	}
	client := apiclient.New(base, login, transport)
	defer client.Close()
	if key != "" {
		limited, cancel := context.WithTimeout(ctx, localStatusTimeout)
		defer cancel()
		err = client.GetRoot(limited, observe.LocalStatusPath, &status)
	} else {
		status, err = client.Problems(ctx)
	}
	status, err = completeStatus(ctx, client, status, err, "Read its log.")
	return status, explainSilence(registry.Explain(err), settings.Storage.Embedded)
}

// statusKey reads the secret that a running registry stores in its data directory. With that
// secret, a local command can request the status without logging in. statusKey returns "" if there
// is no such secret.
func statusKey(settings *config.Settings) (string, error) {
	dir := settings.Storage.Embedded
	if dir == "" {
		return "", nil
	}
	key, err := server.ReadStatusKey(dir)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "", cli.Usagef("%w; run the command as the registry's user, or give the registry's URL", err)
	case backend.InUse(settings.Storage) == nil: // The directory is not in use by any registry.
		remedy := cmp.Or(local.SuggestConfigFile(settings.Storage), "start it, or give its URL, --config, or --data")
		return "", fmt.Errorf("no registry is running on %s; %s", dir, remedy)
	}
	// Ignore other errors from ReadStatusKey. The key is missing if the registry is still starting,
	// and the caller then uses a login instead.
	return key, nil
}

// completeStatus takes the result of a status request, and returns the status to print.
//
// If the request failed with an HTTP error other than 403, completeStatus queries /readyz, which
// needs no login and may explain the failure. If /readyz says that the registry is unavailable, the
// returned status reports that as a problem, with remedy as the advice for the user. It does the
// same if the registry cannot check the login, as without a quorum.
func completeStatus(ctx context.Context, client *apiclient.Client, status problem.Status, err error, remedy string) (problem.Status, error) {
	switch code := apiclient.Status(err); {
	case err == nil && status.Verdict == "":
		return status, errors.New("the response is not a status; check the URL")
	case code == 0:
		return status, err
	case apiclient.IsLoginLost(err):
		return status, cli.Usagef("the login was sent, but did not reach the registry; make the proxy in front of it forward the Authorization header")
	case code == http.StatusForbidden:
		return status, errNoAdmin
	}
	ready, reasons, readyErr := client.Readiness(ctx)
	if len(reasons) > 0 && strings.HasPrefix(reasons[0], boot.RecoveringReason) {
		remedy = "Wait for the recovery to finish. The registry then serves by itself."
	}
	var p problem.Problem
	switch {
	case readyErr == nil && !ready && len(reasons) > 0:
		p = serverstatus.Unavailable.New("The registry is unavailable: "+strings.Join(reasons, "; "), remedy)
	case apiclient.Code(err) == apicode.LoginUnchecked:
		p = serverstatus.Unavailable.New("The registry cannot check the login: "+cmp.Or(strings.Join(reasons, "; "), "its storage, password file, or issuer fails"), remedy)
	case readyErr == nil && ready && apiclient.Status(err) == http.StatusNotFound:
		p = problem.Incomplete.New("The registry has no status at this URL. Its health check reports: "+cmp.Or(strings.Join(reasons, "; "), "ok"),
			"If it has an http.prefix, add that to the URL.")
	default:
		return status, err
	}
	return problem.NewStatus([]problem.Problem{p}, []problem.Machine{{}}), nil
}

// maxNotices limits how many notices with the same code are printed.
const maxNotices = 5

func printStatus(out io.Writer, status problem.Status, registry *target.Registry) error {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	printProblem := func(severity problem.Severity, code, cause, remedy string) {
		code, cause, remedy = cli.Printable(code), cli.Printable(cause), cli.Printable(remedy)
		format := "%s\t%s\t%s\n\t\t%s\n"
		if cli.IsTerminal(out) { // A third column would leave half of the width to the text.
			format = "%s %s\n%s\n%s\n"
			cause, remedy = cli.Wrap(out, "  ", cause), cli.Wrap(out, "  ", remedy)
		}
		fmt.Fprintf(t, format, cli.Printable(string(severity)), code, cause, remedy)
	}
	fmt.Fprintln(t, cli.Wrap(out, "", status.Summary()))
	notices := make(map[string]int)
	for _, p := range slices.Concat(status.Problems, status.Notices) {
		if p.Severity == problem.Notice {
			notices[p.Code]++
		}
		if notices[p.Code] == maxNotices+1 {
			printProblem(problem.Notice, p.Code, "There are more of these.", "Add --json to see all.")
		}
		if notices[p.Code] > maxNotices {
			continue
		}
		cause := p.Cause
		if len(p.Machines) > 0 {
			cause = "On " + strings.Join(p.Machines, ", ") + ": " + cause
		}
		printProblem(p.Severity, p.Code, cause, registry.CompleteAdvice(p.Remedy))
	}
	fmt.Fprintln(t, cli.Wrap(out, "", "Version: "+cli.Printable(describeVersions(status.Machines))))
	return t.Flush()
}

// describeVersions returns the machines' common version, or each machine's version if they differ.
func describeVersions(machines []problem.Machine) string {
	var each []string
	common := ""
	for i, m := range machines {
		version := cmp.Or(m.Version, "unknown")
		each = append(each, version+" on "+m.Name)
		if i == 0 {
			common = version
		} else if version != common {
			common = ""
		}
	}
	return cmp.Or(common, strings.Join(each, ", "))
}
