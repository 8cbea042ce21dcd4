package fsck

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// RewriteFuture recovers from a clock that was ahead: in every group, it rewrites the records whose
// timestamps are in the future. It pauses the changes of a cluster. In other setups, no registry
// may be running. If a run is interrupted, the next run completes the work.
func RewriteFuture(ctx context.Context, s *backend.Storage, opt Options) (report *Report, err error) {
	if !backend.IsMember(s.Parameters) {
		return rewriteFuture(ctx, s, opt)
	}
	member := cluster.Control{Dir: s.Parameters.Embedded, Secret: s.Parameters.Secret}
	err = member.WhilePaused(ctx, func(ctx context.Context) (err error) {
		report, err = rewriteFuture(ctx, s, opt)
		return err
	})
	return report, err
}

func rewriteFuture(ctx context.Context, s *backend.Storage, opt Options) (*Report, error) {
	// No checkpoint file is needed, because the rewriter keeps its progress in the storage.
	opt.Offline, opt.State = true, ""
	r, err := newRun(ctx, s, "fsck --rewrite-future", opt)
	if err != nil {
		return nil, err
	}
	if now := r.opt.Now(); now.Before(images.ClockFloor) {
		return nil, fmt.Errorf("this machine's clock shows %s, which is in the past; set the clock first", now.UTC().Format(time.RFC3339))
	}
	if len(r.result.Unreachable) > 0 {
		return nil, fmt.Errorf("no connection to %v: every node must answer, or its records would stay in the future", r.result.Unreachable)
	}
	if !opt.DryRun {
		if err := r.checker.VerifyBalanced(ctx); err != nil {
			return nil, fmt.Errorf("cannot rewrite anything now: %w", err)
		}
	}
	rewriter := r.checker.NewRewriter(opt.Rename)
	sealed := false
	records := func(r *run) int64 { return int64(r.census.Records) }
	return r.runSteps(ctx, []step{
		{name: "searching", unit: "records", before: rewriter.Load, checkRecord: rewriter.Collect, weight: countOne, total: records},
		{name: "rewriting", unit: "records", weight: countOne, total: records,
			before: func(ctx context.Context) (err error) {
				if err := rewriter.Load(ctx); err != nil {
					return err
				}
				sealed, err = rewriter.Seal(ctx)
				return err
			},
			checkRecord: func(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
				if !sealed {
					return nil, nil
				}
				return rewriter.Rewrite(ctx, s)
			}},
		{name: "clocks", unit: "records", checkRecord: r.checker.CheckFuture, weight: countOne, total: records,
			before: func(ctx context.Context) error {
				if !sealed {
					return nil
				}
				return rewriter.Finish(ctx)
			}},
	})
}
