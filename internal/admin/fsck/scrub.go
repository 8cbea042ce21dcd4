package fsck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Scrub moves records to the nodes that own them, like Merge. It then reads every replica in every
// group, and restores missing and damaged replicas. After an error, the report contains the
// findings so far. If a group is unreachable, Scrub compares the other groups, and then returns an
// error.
func Scrub(ctx context.Context, s *backend.Storage, opt Options) (*Report, error) {
	// Registries may be running. Offline is set only because it turns off the grace period, which
	// Scrub does not need: it repairs a replica however recently the replica was written.
	opt.Offline = true
	r, err := newRun(ctx, s, "scrub", opt)
	if err != nil {
		return nil, err
	}
	defer r.close()
	if opt.acceptsLoss() && len(r.result.Unreachable) > 0 {
		return nil, fmt.Errorf("no connection to %s; every node must answer before data can be discarded", strings.Join(r.result.Unreachable, " "))
	}
	if opt.acceptsLoss() && !opt.DryRun {
		if err := r.checker.AcceptLoss(ctx); err != nil {
			return nil, err
		}
	}
	// The comparison would mistake a misplaced record for a missing record.
	if opt.DryRun {
		err = r.findStranded(ctx)
	} else {
		err = r.moveMisplacedRecords(ctx)
	}
	if err != nil {
		return nil, err
	}
	compare := step{
		name: "copies", unit: "bytes",
		before:      r.checker.LoadTrash,
		checkRecord: r.compareReplicas,
		weight:      func(s *check.Copies) int64 { return int64(s.Size()) },
		total:       func(r *run) int64 { return int64(r.census.Bytes) },
	}
	steps := []step{compare}
	if opt.acceptsLoss() && !opt.DryRun {
		if steps, err = r.withListRecovery(ctx, compare); err != nil {
			return nil, err
		}
		steps = slices.Insert(steps, 0, r.listingsStep())
	}
	return r.runSteps(ctx, append(steps, r.evictedStep(), r.catchUpStep()))
}

func (r *run) keepRestrictions(ctx context.Context) error {
	registry, err := images.New(r.records, r.opt.Images)
	if err != nil {
		return err
	}
	r.mu.Lock() // Concurrent writes of the same records would conflict.
	defer r.mu.Unlock()
	return integrity.New(registry).KeepRestrictions(ctx)
}

const remedyCatchUp = "resolve that cause and any other finding, and run the command again"

// catchUpStep ends the notice about missed writes. The comparison alone cannot, because it skips
// running uploads, and may have begun in an earlier run.
func (r *run) catchUpStep() step {
	return step{
		name: "missed writes",
		skip: func() bool {
			lacksGroup := len(r.skipped) > 0 || len(r.checker.Unlistable()) > 0 // That is a finding already.
			return r.opt.DryRun || lacksGroup || len(r.records.Groups().IDs) == 1
		},
		walk: func(ctx context.Context) error {
			err := check.CatchUp(ctx, r.records, r.throttle)
			awaitsBackfill := errors.Is(err, quorum.ErrBackfilling) // A registry does both by itself.
			if err != nil && ctx.Err() == nil && !awaitsBackfill {
				r.report(check.Finding{Problem: "missed writes", Detail: "catching up has failed: " + err.Error(), Remedy: remedyCatchUp})
			}
			return ctx.Err()
		},
	}
}

// moveMisplacedRecords rebalances the groups before their replicas are compared.
func (r *run) moveMisplacedRecords(ctx context.Context) error {
	m := &merger{run: r}
	err := m.mergeAll(ctx)
	if err != nil && !errors.Is(err, context.Canceled) {
		err = fmt.Errorf("cannot move misplaced records: %w", err)
	}
	return err
}
