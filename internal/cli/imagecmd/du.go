package imagecmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// Du returns the command "du".
func Du() *cobra.Command {
	var registry target.Registry
	var report cli.ReportFlags
	var unique bool
	cmd := &cobra.Command{
		Use:   "du [URL] [REPOSITORY|PREFIX]",
		Short: "Show how much space repositories use",
		Long: `Show the size of each repository: the bytes of its manifests and of the blobs that they
name, counted once however many images and groups have them. A REPOSITORY or PREFIX limits
this to the repositories below it. The total counts shared blobs once. --unique also shows
how much no other repository shares, which is what removing the repository would free.

Layers of deleted images, and of images whose push is not finished, have a row of their own
until they are removed; quotas count them as well. Without an argument, the space that
deleted data still takes is shown with the time when it will be free, and so are unfinished
uploads and the size of the audit trail. The usage of each quota that applies comes last.
TAGS does not count the tags of signatures and other attachments (sha256-...). Sizes and
quotas include the layers that are only in the bucket, and the untagged images, whose share
is shown below the table.` + target.URLHelp + `
Without the admin permission, it omits deleted data, uploads, the cache's total, the
audit trail, and the bucket.` + cli.ExitHelp,
		Args:        cobra.MaximumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			within := ""
			if len(args) > 0 {
				within = args[0]
				if err := target.CheckRepository(within); err != nil {
					return err
				}
			}
			if err := report.Check(); err != nil {
				return err
			}
			return registry.Run(cmd, func(operator target.ImageOperator) error {
				show := cli.StartProgress(cmd, report.Quiet)
				show.Update(cli.Stage{Name: "reading manifests"})
				// JSON is for scripts, which get exact and complete numbers.
				isForScript := report.WantsJSON()
				space, err := operator.Space(cmd.Context(), imageadmin.SpaceQuery{Within: within, Unique: unique, Exact: isForScript, Partial: !isForScript})
				show.End()
				if err != nil {
					return err
				}
				if space.Incomplete {
					cli.PrintWarning(cmd, `the table may be incomplete, because stored data is damaged; run "repair"`)
				}
				return errors.Join(printSpace(report.Text(cmd.OutOrStdout()), space, unique, &registry), report.Write(cmd.OutOrStdout(), space))
			})
		}),
	}
	registry.Attach(cmd)
	report.AddFlags(cmd, "print the table only")
	cmd.Flags().BoolVar(&unique, "unique", false, "also show how much no other repository shares; reads all repositories")
	return cmd
}

func printSpace(w io.Writer, r *imageadmin.SpaceReport, unique bool, registry *target.Registry) error {
	table := bufio.NewWriter(w) // The tabwriter would otherwise make a system call for each cell.
	t := tabwriter.NewWriter(table, 0, 0, 2, ' ', 0)
	row := func(bytes, own, manifests, tags any, name string) {
		if unique {
			fmt.Fprintf(t, "%v\t%v\t%v\t%v\t%s\n", bytes, own, manifests, tags, name)
		} else {
			fmt.Fprintf(t, "%v\t%v\t%v\t%s\n", bytes, manifests, tags, name)
		}
	}
	row("SIZE", "UNIQUE", "MANIFESTS", "TAGS", "REPOSITORY")
	for _, s := range r.Repositories {
		row(cli.Size(s.Bytes), cli.Size(s.Unique), s.Manifests, s.Tags, s.Repository)
	}
	if r.Total.Unused > 0 {
		row(cli.Size(r.Total.Unused), "", "", "", "(deleted images, unfinished pushes)")
	}
	if len(r.Repositories) != 1 || r.Total.Unused > 0 {
		row(cli.Size(r.Total.Bytes), "", r.Total.Manifests, r.Total.Tags, "total")
	}
	if err := errors.Join(t.Flush(), table.Flush()); err != nil {
		return err
	}
	printUntaggedSpace(w, r, registry)
	if r.Estimated {
		fmt.Fprintln(w, "the size of unreferenced blobs is estimated from a sample; du --json counts them all")
	}
	if e := r.Evicted; e != nil && r.Garbage == nil { // Garbage is nil if "du" was limited to some repositories.
		fmt.Fprintf(w, "the sizes include layers that are only in the bucket; the whole registry has about %s of them\n", cli.Size(e.Bytes))
	} else if e != nil {
		fmt.Fprintf(w, "about %s is on the disk, and %s is only in the bucket, which du does not check\n", cli.Size(max(0, r.Total.Bytes-e.Bytes)), cli.Size(e.Bytes))
	}
	if m := r.Mirrored; m != nil {
		of := ""
		if m.Space > 0 {
			of = " of " + cli.Size(m.Space)
		}
		fmt.Fprintf(w, "mirrored from other registries: %s%s\n", cli.Size(m.Bytes), of)
	}
	if r.Garbage != nil && r.Garbage.Bytes+r.Garbage.Trash > 0 {
		fmt.Fprintf(w, "deleted or unreferenced: %s, and %s in the trash\n", cli.Size(r.Garbage.Bytes), cli.Size(r.Garbage.Trash))
	}
	if r.FreeBy != nil {
		fmt.Fprintf(w, "the space of deleted images and unfinished pushes will be free by %s\n", r.FreeBy.Format(time.RFC3339))
	}
	if r.AuditTrail > 0 {
		fmt.Fprintf(w, "audit trail on the disk: %s\n", cli.Size(r.AuditTrail))
	}
	local.PrintUnfinished(w, r.Unfinished)
	printQuotas(w, r.Quotas)
	return nil
}

// maxPrintedQuotas limits the number of quotas in the text output, since one rule can give every
// repository a quota.
const maxPrintedQuotas = 20

func printQuotas(w io.Writer, list []usage.QuotaUsage) {
	for i, q := range list {
		if i == maxPrintedQuotas {
			fmt.Fprintf(w, "%d more quotas are less full; --json lists all\n", len(list)-i)
			return
		}
		var limits []string
		if q.MaxBytes > 0 {
			limits = append(limits, cli.Size(q.Bytes)+" of "+cli.Size(q.MaxBytes))
		}
		if q.MaxTags > 0 {
			limits = append(limits, fmt.Sprintf("%d of %d tags", q.Tags, q.MaxTags))
		}
		fmt.Fprintf(w, "quota %q for %s: %s (%d%%)\n", q.Rule, q.Scope, strings.Join(limits, ", "), q.Percent())
	}
}
