package fsck

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// step is a stage of a run. Exactly one of the fields checkRecord and walk is set. An interrupted
// run resumes in the middle of the step that it had reached.
type step struct {
	name string
	// checkRecord is called once for each record, with all replicas of that record. The run divides
	// the key space into equal ranges, and checks all records of one range before it begins the
	// next.
	checkRecord func(ctx context.Context, s *check.Copies) ([]check.Finding, error)
	weight      func(s *check.Copies) int64 // returns how much a record adds to the progress
	total       func(r *run) int64
	unit        string
	// cost estimates how long the step takes, in units of the time to read one record. The field is
	// nil for a step that takes negligible time.
	cost func(c check.Census) float64
	// reads lists the kinds of records that checkRecord reads completely. The run prefetches small
	// records of these kinds in batches.
	reads []format.RecordKind
	// readsContent is true if checkRecord reads not only each record, but also the content, such as
	// a blob, that the record stands for.
	readsContent bool
	// walk performs the whole step. It is for steps that traverse the data in their own order, such
	// as a directory tree. After an interruption, it must resume from the position that is saved in
	// state.Path.
	walk func(ctx context.Context) error
	// before, if not nil, is called before the step starts, and again when an interrupted step
	// resumes.
	before func(ctx context.Context) error
	// skip, if not nil, reports whether this step can be left out, because the earlier steps found
	// nothing for it to check.
	skip func() bool
}

func countOne(*check.Copies) int64 { return 1 }

func (s *step) work(c check.Census) float64 {
	if s.cost == nil {
		return 0
	}
	return s.cost(c)
}

var errInterrupted = errors.New("interrupted")

// runSteps runs the steps and returns the report. If an earlier run was interrupted, runSteps
// resumes at the checkpoint in r.state.
func (r *run) runSteps(ctx context.Context, steps []step) (*Report, error) {
	stepCtx := ctx
	if r.opt.usesReserve {
		stepCtx = kv.UseReserve(ctx)
	}
	err := r.runStepsFromState(stepCtx, steps)
	r.heal(ctx, err == nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.result.Complete = true
		err = r.state.remove()
	} else {
		if errors.Is(err, context.Canceled) {
			err = errInterrupted
		}
		r.state.Findings = r.result.Findings
		err = errors.Join(err, r.state.save())
		if r.opt.State != "" {
			err = fmt.Errorf("%w; run the same command again to continue", err)
		}
	}
	r.result.Ended = r.opt.Now().UTC()
	r.result.Records = r.census.Records
	r.result.Bytes = r.census.Bytes
	r.result.Read = r.read
	return &r.result, err
}

func (r *run) runStepsFromState(ctx context.Context, steps []step) (err error) {
	r.reportSkipped()
	r.phase("counting", "records", 0, 0)
	r.census, err = r.checker.Count(ctx, func(n int) { r.phase("counting", "records", int64(n), 0) })
	if err != nil {
		return fmt.Errorf("every group must answer: %w", err)
	}
	r.noteUnlistable()
	if r.state.Slices == 0 {
		r.state.Slices = r.opt.slices
	}
	if r.state.Slices == 0 {
		r.state.Slices = r.census.Slices()
	}
	if !slices.ContainsFunc(steps, func(s step) bool { return s.readsContent }) {
		for _, s := range steps {
			r.work.all += s.work(r.census)
		}
	}
	at := slices.IndexFunc(steps, func(s step) bool { return s.name == r.state.Step })
	before := 0.0
	for i, s := range steps {
		if i < at || s.skip != nil && s.skip() {
			before += s.work(r.census)
			continue
		}
		r.work.begin(before, s.work(r.census))
		before += s.work(r.census)
		if r.state.Step != s.name {
			r.state.Step = s.name
			r.state.Slice = 0
			r.state.Path = ""
		}
		if s.before != nil {
			if err := s.before(ctx); err != nil {
				return err
			}
		}
		if s.walk != nil {
			r.phase(s.name, s.unit, 0, 0)
			err = s.walk(ctx)
		} else {
			err = r.runSlices(ctx, s)
		}
		if err != nil {
			return err
		}
	}
	return r.skippedError()
}

// noteUnlistable reports the groups that cannot list their records. Scrub continues, because it
// only copies records. Fsck becomes a dry run, because its repairs rely on having seen all records.
func (r *run) noteUnlistable() {
	findings := r.checker.Unlistable()
	if len(findings) == 0 {
		return
	}
	if r.result.Command == "fsck" {
		r.reportOnly()
	}
	if r.result.Problems[check.ProblemUnlistable] == 0 { // A resumed run has these findings already.
		r.report(findings...)
	}
}

// reportOnly turns the run into a dry run.
func (r *run) reportOnly() {
	r.opt.DryRun = true
	r.result.DryRun = true
	r.checker.ReportOnly()
}

func (r *run) runSlices(ctx context.Context, s step) error {
	total := s.total(r)
	r.phase(s.name, s.unit, total*int64(r.state.Slice)/int64(r.state.Slices), total)
	for ; r.state.Slice < r.state.Slices; r.state.Slice++ {
		r.state.Evicted = r.result.Evicted
		if err := r.save(); err != nil {
			return err
		}
		list, err := r.checker.Slice(ctx, r.state.Slice, r.state.Slices)
		if err != nil {
			return err
		}
		err = r.eachConcurrently(ctx, list, s.reads, s.readsContent, func(ctx context.Context, copies *check.Copies) error {
			findings, err := s.checkRecord(ctx, copies)
			r.report(findings...)
			r.advance(s.weight(copies))
			findings, err = r.checker.ExplainRejection(ctx, copies, err)
			r.report(findings...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// eachConcurrently calls f concurrently for each record in the list. The calls share
// Options.Parallel slots:
//
//   - Small records whose kind is in prefetchKinds are read in batches. Each batch takes one slot.
//   - Any other small record takes an eighth of a slot, because its check mostly waits for the
//     network.
//   - A large record takes a full slot.
//
// Set readsContent if f also reads the content that a record refers to. Every record that is not in
// a batch then takes a full slot.
func (r *run) eachConcurrently(ctx context.Context, list []*check.Copies, prefetchKinds []format.RecordKind, readsContent bool, f func(ctx context.Context, s *check.Copies) error) error {
	const large = 8
	slots := semaphore.NewWeighted(int64(r.opt.Parallel) * large)
	g, gctx := errgroup.WithContext(ctx)
	start := func(weight int64, do func() error) bool {
		if slots.Acquire(gctx, weight) != nil {
			return false // The context has ended, which is reported after the loop.
		}
		g.Go(func() error {
			defer slots.Release(weight)
			return do()
		})
		return true
	}
	together := func(part []*check.Copies) func() error {
		return func() error {
			defer r.checker.Load(gctx, part)()
			each, ectx := errgroup.WithContext(gctx)
			each.SetLimit(large)
			for _, s := range part {
				each.Go(func() error { return f(ectx, s) })
			}
			return each.Wait()
		}
	}
	var part []*check.Copies
	for _, s := range list {
		ok := true
		if s.Loads(prefetchKinds) {
			part = append(part, s)
			if len(part) == check.LoadTogether {
				ok = start(large, together(part))
				part = nil
			}
		} else if !readsContent && s.Size() <= format.InlineLimit {
			ok = start(1, func() error { return f(gctx, s) })
		} else {
			ok = start(large, func() error { return f(gctx, s) })
		}
		if !ok {
			break
		}
	}
	if len(part) > 0 {
		start(large, together(part))
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return nil
}

// save saves the state, at most once per saveInterval.
func (r *run) save() error {
	r.mu.Lock()
	r.state.Findings = r.result.Findings
	r.mu.Unlock()
	return r.state.saveThrottled()
}
