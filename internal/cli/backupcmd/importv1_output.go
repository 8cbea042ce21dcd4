package backupcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// importStage converts the progress of an import to a cli.Stage, which the command shows as its
// progress line. The stage counts the bytes of layers, or counts tags if no layers need conversion.
func importStage(p importv1.Progress) cli.Stage {
	tags := fmt.Sprintf("%d of %d tags", p.TagsDone, p.Tags)
	if p.Failed > 0 {
		tags += fmt.Sprintf(", %d failed", p.Failed)
	}
	switch {
	case p.Tags == 0:
		return cli.Stage{Name: "looking for tags", Unit: "tags"}
	case p.Bytes == 0:
		return cli.Stage{Name: "tags", Done: p.TagsDone, Total: p.Tags, Unit: "tags"}
	}
	return cli.Stage{Name: "layers", Done: min(p.BytesDone, p.Bytes), Total: p.Bytes, Unit: cli.UnitBytes, Note: tags}
}

// printImport prints the outcome for each tag.
func printImport(w io.Writer, r *importv1.Report, quiet bool) {
	for _, t := range r.Tags {
		if quiet && t.Status != importv1.Failed {
			continue
		}
		line := fmt.Sprintf("%-9s %s", t.Status, t.To)
		if t.From != t.To {
			line += " (" + t.From + ")"
		}
		if t.Reason != "" {
			line += ": " + t.Reason
		}
		fmt.Fprintln(w, line)
		for _, warning := range t.Warnings {
			fmt.Fprintln(w, "          warning:", warning)
		}
	}
	if quiet {
		return
	}
	var counts []string
	for _, s := range []importv1.Status{importv1.Imported, importv1.Planned, importv1.Unchanged, importv1.Kept, importv1.Failed, importv1.NotDone} {
		if n := r.Count(s); n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, s))
		}
	}
	if len(counts) == 0 {
		counts = []string{"none"}
	}
	fmt.Fprintf(w, "tags: %s\n", strings.Join(counts, ", "))
	l := r.Layers
	if r.DryRun {
		fmt.Fprintf(w, "layers: %d to convert (%s), %d known\n", l.Converted, cli.Size(l.Remaining), l.Known)
	} else {
		fmt.Fprintf(w, "layers: %d converted (%s read, %s written), %d known, %d failed\n", l.Converted, cli.Size(l.Read), cli.Size(l.Written), l.Known, l.Failed)
	}
	if private := r.PrivateRepositories(); len(private) > 0 {
		fmt.Fprintf(w, "private in the old registry: %s; once they are imported, every user with access can pull them (see auth in its configuration)\n", strings.Join(private, ", "))
	}
}
