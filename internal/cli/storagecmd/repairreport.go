package storagecmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

const (
	// maxHashesPerProblem limits the printed findings of one kind that name only a hash.
	maxHashesPerProblem = 3
	// maxUntagged limits the printed images that may have lost a tag.
	maxUntagged = 20
)

// briefFindings omits the findings about hashes, of which one bad sector can cause hundreds. A
// repair ends with the names of the affected images instead.
type briefFindings struct {
	seen    map[findingKind]int
	omitted int
}

type findingKind struct {
	problem  check.Problem
	repaired bool
}

func (b *briefFindings) omits(f check.Finding) bool {
	isHash := (f.Path == "" && f.Key != "") || strings.Contains(f.Path, "sha256:")
	if !isHash || f.Error != "" {
		return false
	}
	if b.seen == nil {
		b.seen = make(map[findingKind]int)
	}
	kind := findingKind{f.Problem, f.Repaired}
	b.seen[kind]++
	if b.seen[kind] <= maxHashesPerProblem {
		return false
	}
	b.omitted++
	return true
}

func (b *briefFindings) printOmitted(w io.Writer) {
	if b.omitted > 0 {
		fmt.Fprintf(w, "and %s, which --json lists\n", cli.Plural(b.omitted, "similar finding"))
	}
}

// printUnnamedLosses prints the clues to the images whose names may be lost.
func printUnnamedLosses(w io.Writer, report *fsck.Report) {
	if !report.MayLackImages {
		return
	}
	fmt.Fprintln(w, "Names of images may have been lost too, so compare the repositories with your deployments.")
	var times []time.Time
	for _, f := range report.Findings {
		if f.Problem == check.UnreadableUnlisted && !f.Written.IsZero() {
			times = append(times, f.Written)
		}
	}
	if len(times) > 0 {
		slices.SortFunc(times, time.Time.Compare)
		fmt.Fprintf(w, "The unreadable records date from %s to %s; the audit log shows what was pushed then.\n",
			times[0].Format(time.RFC3339), times[len(times)-1].Format(time.RFC3339))
	}
	if len(report.MayLackTags) > 0 {
		fmt.Fprintln(w, "These images are stored, but may have lost a tag:")
	}
	for i, image := range report.MayLackTags {
		if i == maxUntagged {
			fmt.Fprintf(w, "  and %d more\n", len(report.MayLackTags)-i)
			return
		}
		fmt.Fprintf(w, "  %s, pushed at %s\n", cli.Printable(image.Name), image.Pushed.Format(time.RFC3339))
	}
}

// printLostImages prints the images that cannot be pulled, grouped by their remedies.
func printLostImages(cmd *cobra.Command, w io.Writer, report *fsck.Report) {
	printUnnamedLosses(w, report)
	byRemedy := make(map[string][]string)
	for _, image := range report.Images {
		remedy := "Push these images again, or delete them:"
		if report.DryRun {
			remedy = "These images cannot be pulled:"
		}
		if !image.SavedAt.IsZero() {
			command := target.SuggestLocal(cmd, "import", image.Bucket, image.Repository, "--at", image.SavedAt.Format(time.RFC3339Nano))
			remedy = "Unless you had deleted the following images, run: " + command
			if image.Reverted {
				remedy = "The following tags point to earlier images. Push them again, or reset all tags of their repository with: " + command + " --overwrite"
			}
		}
		byRemedy[remedy] = append(byRemedy[remedy], cli.Printable(image.Name))
	}
	for _, remedy := range slices.Sorted(maps.Keys(byRemedy)) {
		fmt.Fprintf(w, "%s\n  %s\n", remedy, strings.Join(byRemedy[remedy], "\n  "))
	}
}
