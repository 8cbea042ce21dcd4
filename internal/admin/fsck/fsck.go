package fsck

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Fsck finds leftovers of crashes and references to missing content, and makes the repairs that
// lose no data. After an error, the report contains the findings so far. If a group is
// unreachable, Fsck checks the other groups without repairing them, and then returns an error.
// During a pending loss, it only reports, unless it has consent or is a step of Repair.
//
// The order of the steps matters:
//
//   - Fsck adds missing back-references before it removes anything, because an object without them
//     looks unused.
//   - It adds missing entries to the storage driver's directories before it compares any file with
//     its directory.
//   - It reads all records before it declares any chunk unreferenced.
func Fsck(ctx context.Context, s *backend.Storage, opt Options) (*Report, error) {
	r, err := newRun(ctx, s, "fsck", opt)
	if err != nil {
		return nil, err
	}
	defer r.close()
	awaitsRepair, err := r.awaitsRepair(ctx)
	if err != nil {
		return nil, err
	}
	if len(r.skipped) > 0 || awaitsRepair {
		r.reportOnly()
	}
	if err := r.findStranded(ctx); err != nil {
		return nil, err
	}
	if !r.opt.DryRun {
		switch err := r.checker.VerifyBalanced(ctx); {
		case errors.Is(err, kv.ErrDegraded) && len(r.result.Unreachable) > 0:
			// Some nodes are unreachable, so switch to a dry run that checks only the reachable
			// nodes. The report names the missing nodes.
			r.reportOnly()
		case err != nil:
			return nil, fmt.Errorf("cannot repair anything now: %w", err)
		}
	}
	if r.registry, err = images.New(r.records, opt.Images); err != nil {
		return nil, err
	}
	r.integrity = integrity.New(r.registry)
	records := func(r *run) int64 { return int64(r.census.Records) }
	steps := []step{
		{name: "images", unit: "records", walk: r.checkImages, cost: func(c check.Census) float64 { return recordsCost(c) + listsCost(c) }},
		r.listingsStep(),
		{name: "directories", unit: "directories", walk: r.checkDirectories},
		{name: "records", unit: "records", before: r.checker.LoadTrash, reads: smallKinds[:3], cost: namedCost, checkRecord: r.checker.CheckRecord, weight: countOne, total: records},
		{name: "content", unit: "records", before: r.checker.LoadTrash, checkRecord: r.checkChunk, weight: countOne, total: records, cost: contentCost},
		{name: "files of images", unit: "manifests", walk: r.checkDistributionImages},
	}
	if opt.Digests {
		bytes := func(r *run) int64 { return int64(r.census.Bytes) }
		weight := func(s *check.Copies) int64 { return int64(s.Size()) }
		steps = append(steps, step{name: "digests", unit: "bytes", checkRecord: r.checkDigest, readsContent: true, weight: weight, total: bytes},
			step{name: "digests of files", unit: "bytes", walk: r.checkDistributionDigests})
	}
	report, err := r.runSteps(ctx, append(steps, r.evictedStep()))
	if awaitsRepair {
		r.report(check.Finding{Problem: "lost records", Detail: "nothing was repaired, so that the lost images can still be named", Remedy: "run repair"})
	}
	return report, err
}

// awaitsRepair reports whether the run must leave a pending loss to Repair. Nobody reads the output
// of a timer, whose repairs would drop the names of the lost images, and let followers and the
// backup take the loss for deletions.
func (r *run) awaitsRepair(ctx context.Context) (bool, error) {
	if r.opt.DryRun || r.opt.isRepairStep {
		return false, nil
	}
	loss, err := r.records.PendingLoss(ctx)
	return !loss.IsZero(), err
}

// smallKinds lists all kinds of records except content chunks. Do not reorder it, because the Fsck
// step named "records" prefetches only the first three kinds.
var smallKinds = []format.RecordKind{
	format.RecordFile, format.RecordUnlisted, format.RecordOwner,
	format.RecordDir, format.RecordList, format.RecordTrash, format.RecordCursor, format.RecordBallot,
}

// These functions estimate how long the steps of Fsck take, in units of the time to read one
// record. The step "images" costs recordsCost plus listsCost, the step "records" costs namedCost,
// and the step "content" costs contentCost. The constant factors come from measurements.

func recordsCost(c check.Census) float64 { return float64(c.Records - c.Chunks) }
func listsCost(c check.Census) float64   { return 0.3 * recordsCost(c) }
func namedCost(c check.Census) float64   { return 0.6*recordsCost(c) + float64(c.Chunks) }
func contentCost(c check.Census) float64 { return 0.25*float64(c.Records) + 1.5*float64(c.Chunks) }

func (r *run) checkChunk(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	f, err := r.checker.CheckChunk(ctx, s)
	if err != nil {
		return nil, err
	}
	if f == nil {
		return nil, nil
	}
	return []check.Finding{*f}, nil
}

// listingsStep restores the names that damage hides in the storage driver's directories. After an
// interruption, it starts over.
func (r *run) listingsStep() step {
	return step{
		name: "listings",
		skip: func() bool { return r.census.Directories == 0 },
		walk: func(ctx context.Context) error {
			findings, err := r.checker.CheckListings(ctx, r.state.Slices)
			r.report(findings...)
			return err
		},
	}
}

// checkDirectories checks all directories of the Distribution storage driver, in the order of their
// paths.
func (r *run) checkDirectories(ctx context.Context) error { return r.checkDirectory(ctx, "/") }

func (r *run) checkDirectory(ctx context.Context, p string) error {
	entries, findings, err := r.checker.CheckDir(ctx, p)
	if err != nil {
		return err
	}
	if !r.isChecked(p) {
		r.report(findings...)
		r.state.Path = p
		r.advance(1)
		if err := r.save(); err != nil {
			return err
		}
	}
	for _, e := range entries {
		child := path.Join(p, e.Name)
		if e.Kind == format.KindDir && (!r.isChecked(child) || below(r.state.Path, child)) {
			if err := r.checkDirectory(ctx, child); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// isChecked reports whether an earlier, interrupted run has already checked a directory.
func (r *run) isChecked(p string) bool {
	return r.state.Path != "" && driverfs.ComparePaths(p, r.state.Path) <= 0
}

func below(p, dir string) bool { return strings.HasPrefix(p, dir+"/") }
