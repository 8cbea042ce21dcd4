package configcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
)

const planHelp = `

--plan URL instead shows what the file's policy would change in a running registry: who
loses access, what retention deletes now and later, which pulls are refused, which
quotas are full, and which tags become immutable. It changes nothing, and needs the
permission admin. It sends only the sections policy and signatures, with the public keys
that exist here, and needs none of the registry's other files or environment variables.

Exit status with --plan: 0 no losses, 1 losses, 2 wrong usage, a refused login, or an
invalid policy, 3 the plan failed or is incomplete. With --strict, warnings give 2.`

// checkPlanFlags refuses a bad URL, and the combinations of flags that have no effect.
func (f *checkConfigFlags) checkPlanFlags(cmd *cobra.Command) error {
	switch given := cmd.Flags().Changed; {
	case given("plan") && !target.IsAPIAddress(f.plan):
		return cli.Usagef("--plan needs the URL of the registry without a login, such as https://registry.example.com")
	case given("plan") && f.connect:
		return cli.Usagef("--plan cannot be combined with --connect; run the command once for each")
	case !given("plan") && (f.json || given("token-file") || given("ca")):
		return cli.Usagef("--json, --token-file, and --ca need --plan URL")
	}
	return nil
}

// showPlan prints what the policy in a file would change in the registry at f.plan.
func (f *checkConfigFlags) showPlan(cmd *cobra.Command, file string) error {
	proposal, err := config.ReadProposal(file)
	if err != nil {
		return cli.UsageError{Err: err}
	}
	result, err := f.requestPlan(cmd.Context(), proposal)
	if err != nil {
		return err
	}
	for i, warning := range result.Warnings {
		result.Warnings[i] = proposal.InFile(warning)
	}
	report := cli.ReportFlags{JSON: f.json}
	printPlan(report.Text(cmd.OutOrStdout()), result)
	if err := report.Write(cmd.OutOrStdout(), result); err != nil {
		return err
	}
	switch {
	case f.strict && len(result.Warnings) > 0:
		return cli.Usagef("%s has %s; correct the file, or omit --strict", file, cli.Plural(len(result.Warnings), "warning"))
	case !result.Complete:
		return errors.New("the plan is incomplete, so there may be losses in what was not checked")
	case result.Losses > 0:
		return cli.ProblemsError{Err: fmt.Errorf("the plan has %s with a loss", cli.Plural(result.Losses, "change"))}
	}
	return nil
}

func (f *checkConfigFlags) requestPlan(ctx context.Context, proposal *config.Proposal) (*plan.Plan, error) {
	files, err := readPublicKeys(proposal)
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	result := new(plan.Plan)
	registry := target.Registry{FreeArguments: true, GivesVerdict: true, URL: f.plan, API: f.api}
	err = registry.Call(ctx, func(c *target.Connection) error {
		return c.Plan(ctx, proposal.Text, files, plan.Timeout+time.Minute, result)
	})
	var refusal *apiclient.Error
	switch status := apiclient.Status(err); {
	case err == nil && result.Changes == nil, status == http.StatusNotFound, status == http.StatusMethodNotAllowed:
		return nil, fmt.Errorf("%s cannot compute plans; check the URL", f.plan)
	case errors.Is(err, apiclient.ErrPolicyTooLarge):
		return nil, cli.Usagef("%s", proposal.InFile(err.Error()))
	case status == http.StatusForbidden:
		return nil, cli.Usagef("%s; use a token with the actions admin and pull", strings.TrimSuffix(err.Error(), "."))
	case status == http.StatusGatewayTimeout:
		return nil, errors.New("a proxy stopped waiting for the plan; raise its timeout, or use the registry's direct address")
	case status == http.StatusUnprocessableEntity && errors.As(err, &refusal):
		var mistakes []error
		for line := range strings.SplitSeq(refusal.Message, "\n") {
			mistakes = append(mistakes, errors.New(proposal.InFile(line)))
		}
		return nil, cli.UsageError{Err: errors.Join(mistakes...)}
	}
	return result, err
}

// readPublicKeys returns the public keys and certificates of a proposal, by configuration key. It
// omits the files that this machine lacks, because the registry may have them.
func readPublicKeys(proposal *config.Proposal) (map[string][]byte, error) {
	isAbsent := func(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) }
	files := make(map[string][]byte)
	for i, entry := range proposal.Signatures {
		key := fmt.Sprintf("signatures[%d].", i)
		contents, err := signature.ReadPublic(signature.Source(entry))
		if isAbsent(err) && entry.Timestamps != "" {
			entry.Timestamps = "" // The other file may be here, and may have changed.
			contents, err = signature.ReadPublic(signature.Source(entry))
		}
		if err != nil && !isAbsent(err) {
			return nil, errors.New(proposal.InFile(key + "file: " + err.Error()))
		}
		files[key+"file"] = contents.File
		files[key+"timestamps"] = contents.Timestamps
	}
	return files, nil
}

func printPlan(out io.Writer, p *plan.Plan) {
	if len(p.Changes) == 0 {
		fmt.Fprintln(out, "No changes found.")
	}
	for i, c := range p.Changes {
		if i == p.Losses { // The losses come first.
			if i > 0 {
				fmt.Fprintln(out)
			}
			fmt.Fprintln(out, "Changes without a loss:")
		}
		fmt.Fprintf(out, "%-10s %s\n", c.Kind, cli.Printable(c.Summary))
	}
	if p.Omitted > 0 {
		fmt.Fprintf(out, "Not shown: %s.\n", cli.Plural(p.Omitted, "more change"))
	}
	for _, what := range p.NotChecked {
		fmt.Fprintf(out, "Not checked: %s.\n", cli.Printable(what))
	}
	fmt.Fprintln(out, "Not checked: sections other than policy and signatures.")
	for _, warning := range p.Warnings {
		fmt.Fprintf(out, "warning: %s\n", cli.Printable(warning))
	}
}
