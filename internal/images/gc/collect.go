package gc

import (
	"cmp"
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Stage names a step of Collect.
type Stage string

// The steps of Collect, in their order.
const (
	StageRetention Stage = "applying retention rules"
	StageReviews   Stage = "checking for unreferenced data"
	StageTrash     Stage = "emptying the trash"
	StageCompact   Stage = "compacting"
)

// CollectOptions configure Collect. All function fields must be set, except the ones in RunOptions.
type CollectOptions struct {
	RunOptions
	// Stage is called at the beginning of each step.
	Stage func(Stage)
	// Expired is called for each tag or manifest that a retention rule deletes.
	Expired func(Expired)
	// Compact returns free space to the file system. It is called only if RunOptions.Now is set.
	Compact func(context.Context) error
}

// Collected describes what a call of Collect has removed, and which work remains.
type Collected struct {
	Result
	Chunks int // the number of chunks removed from the trash
	// Waiting counts the reviews that are not due yet. First and Last are the earliest and latest
	// times at which they become due.
	Waiting     int
	First, Last time.Time
	// FreeBy is the time by which the deleted but still restorable images will have released their
	// space. It is zero if there are no such images.
	FreeBy time.Time
	// Unfinished lists the uploads that clients can still continue, longest idle first.
	Unfinished []UnfinishedUpload
}

// Collect applies the retention rules, runs the reviews that are due, and empties the trash. After
// an error, the result describes the steps that were completed. If the error wraps
// store.ErrSkipped, all steps have run.
//
// If the disk is too full for the deletions of the retention rules, the later steps still run,
// because only they make room. The error then wraps kv.ErrNoSpace.
func (c *Collector) Collect(ctx context.Context, opt CollectOptions) (done Collected, err error) {
	opt.Stage(StageRetention)
	if err := c.awaitPulls(ctx); err != nil {
		return done, err
	}
	if !opt.DryRun {
		return c.collect(ctx, opt)
	}
	err = c.dryRun(func(scratch *Collector) error {
		done, err = scratch.collect(ctx, opt)
		return err
	})
	return done, err
}

func (c *Collector) collect(ctx context.Context, opt CollectOptions) (done Collected, err error) {
	retain := c.retainUnlessPaused
	if opt.DryRun {
		retain = c.retainEverywhere
	}
	var skips store.Skips
	var noSpace error
	if err := retain(ctx, opt.Expired); kv.IsNoSpace(err) {
		noSpace = err
	} else if skips.Tolerate(err) != nil {
		return done, err
	}

	restorable := false
	run := opt.RunOptions
	run.Found = func(d Decision) {
		restorable = restorable || d.Done == Kept && d.Kind == "manifest"
		if opt.Found != nil {
			opt.Found(d)
		}
	}
	opt.Stage(StageReviews)
	if done.Result, err = c.run(ctx, run); skips.Tolerate(err) != nil {
		return done, err
	}
	if done.Waiting, done.First, done.Last, err = c.Pending(ctx, run.Found); skips.Tolerate(err) != nil {
		return done, err
	}
	if restorable && !done.Last.IsZero() {
		done.FreeBy = c.FreeBy(done.Last)
	}

	opt.Stage(StageTrash)
	if done.Chunks, err = c.EmptyTrash(ctx); skips.Tolerate(err) != nil {
		return done, err
	}
	if opt.Now {
		more, err := c.EmptyTrashNow(ctx)
		done.Chunks += more
		if skips.Tolerate(err) != nil {
			return done, err
		}
	}
	if opt.Now && !opt.DryRun {
		opt.Stage(StageCompact)
		if err := opt.Compact(ctx); err != nil {
			return done, err
		}
	}
	done.Unfinished, err = c.UnfinishedUploads(ctx)
	return done, cmp.Or(skips.Tolerate(err), noSpace, skips.Err())
}
