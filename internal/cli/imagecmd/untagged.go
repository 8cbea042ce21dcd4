package imagecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// UntaggedList is the JSON output of "ls --untagged".
type UntaggedList struct {
	Repository string           `json:"repository"`
	Images     []untagged.Image `json:"images"`
	Total      untagged.Amount  `json:"total"`
	Deletable  untagged.Amount  `json:"deletable"`
}

func listUntagged(cmd *cobra.Command, operator target.ImageOperator, repository string, asJSON bool, table *cli.DigestTable) error {
	l, err := operator.Untagged(cmd.Context(), untagged.Selection{Repository: repository}, false)
	if err != nil {
		return err
	}
	if asJSON {
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), UntaggedList{l.Repository, l.Images, l.Total, l.Deletable})
	}
	rows := [][]string{{"DIGEST", "SIZE", "PUSHED", "FORMER TAG", "NOTE"}}
	for _, image := range l.Images {
		var notes []string
		if image.Blocked {
			notes = append(notes, "blocked")
		}
		if image.Spared != "" {
			notes = append(notes, "kept: "+string(image.Spared))
		}
		note := cmp.Or(strings.Join(notes, ", "), "-")
		rows = append(rows, []string{string(image.Digest), cli.Size(image.Bytes), image.Pushed.Format(time.RFC3339), cmp.Or(image.FormerTag, "-"), note})
		for _, part := range image.Parts {
			rows = append(rows, []string{"  " + string(part.Digest), cli.Size(part.Bytes), "-", "-", cmp.Or(part.Name, part.Kind)})
		}
	}
	return table.Print(cmd.OutOrStdout(), rows)
}

// CleanupReport is what "rm --untagged" reports in JSON for each repository.
type CleanupReport struct {
	DryRun     bool            `json:"dry_run"`
	Repository string          `json:"repository"`
	Complete   bool            `json:"complete"`
	Digests    []digest.Digest `json:"digests"`        // the removed images, without their platforms and referrers
	Bytes      int64           `json:"bytes"`          // the size of the data that only they use in the repository
	Spared     int             `json:"spared"`         // the number of untagged images that must stay
	Until      time.Time       `json:"until,omitzero"` // the deadline for restoring the images
	Tags       []string        `json:"tags,omitempty"` // the attached tags that go too; only in a dry run
}

func (r *rmRun) removeUntagged(repository string) error {
	show := cli.StartProgress(r.cmd, r.report.Quiet)
	defer show.End()
	progress := target.ShowStage(show, "untagged images", "images")
	l, err := r.operator.Untagged(r.cmd.Context(), untagged.Selection{Repository: repository, DigestTagged: r.digestTagged}, !r.dry)
	if r.free && errors.Is(err, images.ErrNameUnknown) {
		// This is no error, because an earlier run may have emptied the repository without freeing
		// its quota.
		show.End()
		r.cmd.PrintErrf("warning: no repository named %s has images; \"du\" shows which ones have untagged images\n", cli.Printable(repository))
		return nil
	}
	if err != nil {
		return err
	}
	report := CleanupReport{DryRun: r.dry, Repository: repository, Digests: []digest.Digest{}, Spared: l.Total.Images - l.Deletable.Images}
	if r.dry {
		show.End()
		return r.previewCleanup(l, report)
	}
	progress(0, l.Deletable.Images)
	result, err := r.operator.RemoveUntagged(r.cmd.Context(), l, progress)
	show.End()
	report.Complete = err == nil
	report.Digests = append(report.Digests, result.Digests...)
	report.Bytes = result.Bytes
	if len(result.Digests) > 0 {
		report.Until = result.Until.Truncate(time.Second)
	}
	r.reports = append(r.reports, report)
	if err != nil && len(result.Digests) == 0 {
		return err
	}
	fmt.Fprintf(r.text, "removed %s of %s (%s)\n", cli.Plural(len(report.Digests), "untagged image"), repository, cli.Size(report.Bytes))
	if report.Spared > 0 {
		fmt.Fprintf(r.text, "kept %s; --dry-run says why\n", cli.Plural(report.Spared, "untagged image"))
	}
	if len(report.Digests) > 0 && !r.free {
		undo := r.target.Suggest("undelete", repository, "--untagged", "--cleanup", result.Cleanup)
		fmt.Fprintf(r.text, "to restore them until %s: %s\n", report.Until.Format(time.RFC3339), undo)
	}
	return err
}

func (r *rmRun) previewCleanup(l *untagged.Listing, report CleanupReport) error {
	if l.Refused != "" {
		return cli.ProblemsError{Err: errors.New(l.Refused)}
	}
	for _, image := range l.Images {
		if image.Spared != "" {
			fmt.Fprintf(r.text, "would keep image %s, because %s\n", image.Digest, image.Spared.Explain())
			continue
		}
		details := cli.Size(image.Bytes)
		if image.FormerTag != "" {
			details += ", formerly " + image.FormerTag
		}
		if image.BuiltOnIt > 0 {
			details += fmt.Sprintf(", tags built on it: %d", image.BuiltOnIt)
		}
		fmt.Fprintf(r.text, "would remove image %s (%s)\n", image.Digest, details)
		for _, tag := range image.Tags {
			fmt.Fprintf(r.text, "would remove tag %s\n", tag)
		}
		report.Tags = append(report.Tags, image.Tags...)
		report.Digests = append(report.Digests, image.Digest)
	}
	slices.Sort(report.Digests)
	report.Complete = true
	report.Bytes = l.Deletable.Bytes
	r.reports = append(r.reports, report)
	fmt.Fprintf(r.text, "would remove %s of %s (%s)\n", cli.Plural(len(report.Digests), "untagged image"), l.Repository, cli.Size(report.Bytes))
	return nil
}

func restoreUntagged(cmd *cobra.Command, operator target.ImageOperator, repository, cleanup string, dry bool, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	result, err := operator.RestoreUntagged(cmd.Context(), repository, cleanup, dry, target.ShowStage(show, "restoring", "images"))
	show.End()
	verb := "restored"
	if dry {
		verb = "would restore"
	}
	if err == nil || len(result.Digests) > 0 {
		fmt.Fprintf(unlessQuiet(cmd, flags), "%s %s of %s\n", verb, cli.Plural(len(result.Digests), "untagged image"), repository)
	}
	report := imageadmin.Restoration{DryRun: dry, Reference: repository, Manifests: append([]digest.Digest{}, result.Digests...), Tags: []string{}}
	return errors.Join(err, flags.Write(cmd.OutOrStdout(), report))
}

// maxPrintedUntagged limits the repositories that "du" names for their untagged images.
const maxPrintedUntagged = 10

func printUntaggedSpace(w io.Writer, r *imageadmin.SpaceReport, registry *target.Registry) {
	list := slices.DeleteFunc(slices.Clone(r.Repositories), func(s usage.Space) bool { return s.UntaggedImages == 0 })
	slices.SortStableFunc(list, func(a, b usage.Space) int { return cmp.Compare(b.Untagged, a.Untagged) })
	if len(list) == 0 {
		return
	}
	fmt.Fprintf(w, "untagged images: %d, %s; to list those of a repository: %s\n",
		r.Total.UntaggedImages, cli.Size(r.Total.Untagged), registry.Suggest("ls", list[0].Repository, "--untagged"))
	for i, s := range list {
		if i == maxPrintedUntagged {
			fmt.Fprintf(w, "  and %d more; --json lists all\n", len(list)-i)
			return
		}
		fmt.Fprintf(w, "  %s in %s\n", cli.Size(s.Untagged), s.Repository)
	}
}
