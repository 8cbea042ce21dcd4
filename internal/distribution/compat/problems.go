package compat

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

var (
	importFailed   = problem.Define("distribution-import-failed", problem.Warning)
	importPending  = problem.Define("distribution-import-pending", problem.Warning)
	removable      = problem.Define("distribution-files-removable", problem.Notice)
	volumeUnused   = problem.Define("distribution-volume-unused", problem.Warning)
	cacheUnused    = problem.Define("distribution-cache-unused", problem.Notice)
	storeUnmounted = problem.Define("distribution-store-unmounted", problem.Warning)
)

// Problems compares the volume with the receipts, and reports what is missing, or that nothing is.
func (v *Volume) Problems(ctx context.Context) (problems []problem.Problem, err error) {
	if mounts := readMounts(); mounts.inContainerLayer(v.Data) && !mounts.inContainerLayer(v.oldFiles()) {
		problems = append(problems, storeUnmounted.New("The data directory "+v.Data+" is not on a volume, so all pushes are lost with the container",
			`Keep Distribution's files. Stop the container, save the directory with "docker cp", and mount the copy at that path.`).Dismissible(v.Data))
	}
	files, err := v.open()
	if err != nil {
		return problems, err
	}
	if files == nil {
		return problems, nil
	}
	changes, err := v.compare(ctx, files)
	if err != nil {
		return problems, err
	}
	last := cmp.Or(v.last.Load(), new(outcome))
	var failed, reasons, pending []string
	for _, c := range changes {
		for _, l := range slices.Backward(c.pending) { // The newest tags are the best examples.
			image := imageOf(c.Repository, l)
			if reason := last.refused[image]; reason != nil {
				failed = append(failed, image.String())
				reasons = append(reasons, fmt.Sprintf("%s (%v)", image, reason))
			} else {
				pending = append(pending, image.String())
			}
		}
	}
	if len(failed) > 0 {
		slices.Sort(failed)
		problems = append(problems, importFailed.New("These images of Distribution could not be imported: "+problem.Examples(reasons),
			"The log lists all of them. Repair their files or push them again, and restart the registry.").Dismissible(strings.Join(failed, " ")))
	}
	if len(pending) > 0 {
		problems = append(problems, v.pendingProblem(pending, last.err))
	}
	if len(problems) > 0 {
		return problems, nil
	}
	advice := removable.New("All images in "+filepath.Join(v.oldFiles(), "v2")+" have been imported",
		`If you do not want to go back, stop Distribution, run "fsck --digests", check that "status" still says this, and remove that directory.`)
	advice.NeedsIntactStore = true
	return []problem.Problem{advice}, nil
}

// CacheProblems is for a registry in proxy mode, which neither imports nor expires the old cache.
func (v *Volume) CacheProblems(context.Context) ([]problem.Problem, error) {
	dir := filepath.Join(v.oldFiles(), "v2")
	if !exists(dir) {
		return nil, nil
	}
	return []problem.Problem{cacheUnused.New("Distribution's cache in "+dir+" is not used, and never expires",
		"If upstream still has the images, and you do not want to go back, remove that directory.")}, nil
}

func (v *Volume) pendingProblem(names []string, failure error) problem.Problem {
	cause := "Distribution has images that are not imported yet: " + problem.Examples(names)
	switch {
	case failure != nil:
		return importPending.New(cause+". The import failed: "+failure.Error(), "Remove the cause, and restart the registry.")
	case v.overlapEnded.Load():
		return importPending.New(cause, "Stop Distribution, and restart this registry to import them.")
	}
	return importPending.New(cause, "They are imported a few minutes after the start.").AsNotice()
}

// copiedFile exists in receiptDir once UnusedProblems has found all tags in the store, so that
// later deletions do not bring the problem back.
const copiedFile = "copied"

// UnusedProblems is for the ordinary image, which does not import the volume. It reports a data
// directory outside the volume until the owner has imported the volume's tags into store.
func (v *Volume) UnusedProblems(ctx context.Context, store *images.Store) ([]problem.Problem, error) {
	if isWithin(v.Data, v.Root) || exists(filepath.Join(v.Data, receiptDir, copiedFile)) || !exists(v.oldFiles()) {
		return nil, nil
	}
	if v.hasAllTags(ctx, store) {
		return nil, v.writeFile(copiedFile, nil)
	}
	return []problem.Problem{volumeUnused.New(
		fmt.Sprintf("The images of Distribution in %s are not served, and pushes go to %s, outside that volume", v.Root, v.Data),
		fmt.Sprintf(`Use the image whose tag ends in -compat (see %s). Or mount a persistent volume at %s, and then run "import %s".`, manual, v.Data, v.Root),
	).Dismissible(v.Root)}, ctx.Err()
}

// hasAllTags returns false if it cannot tell, as when the files belong to another user.
func (v *Volume) hasAllTags(ctx context.Context, store *images.Store) bool {
	files, err := v.open()
	if err != nil || files == nil {
		return false
	}
	changes, err := v.compare(ctx, files)
	for _, c := range changes {
		for _, l := range c.pending {
			if l.Tag == "" {
				continue
			}
			_, missing := store.Manifest(ctx, c.Repository, l.Digest)
			history, _ := historyOf(ctx, store, c.Repository, l)
			if missing != nil && !hasPointedTo(history, l.Digest) {
				return false
			}
		}
	}
	return err == nil
}
