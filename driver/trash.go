package driver

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const (
	// trashInterval is the mean interval between two runs of the trash collector. Intervals vary
	// randomly by a third, so that the registries of one store do not run it at the same time.
	trashInterval = 20 * time.Minute
	// clockPause is the time that NTP gets to correct a clock, as in package clockguard.
	clockPause = time.Hour
)

// emptyTrashPeriodically runs until ctx ends.
func (d *fileDriver) emptyTrashPeriodically(ctx context.Context) {
	task := d.store.Tasks().Task("trash")
	var gap clockGap
	for sleep.For(ctx, trashInterval*2/3+rand.N(trashInterval*2/3)) == nil {
		task.Report(ctx, withRemedy(d.emptyTrashUnlessPaused(ctx, &gap)))
	}
}

func (d *fileDriver) emptyTrashUnlessPaused(ctx context.Context, gap *clockGap) error {
	backlog, err := d.store.TrashBacklog(ctx)
	if err != nil {
		return err
	}
	if gap.pauses(backlog) {
		d.logger.Info("the trash has not been emptied for hours; cleanup pauses for an hour, in case the clock is wrong")
		return nil
	}
	r, err := d.store.EmptyTrash(ctx)
	if r.Chunks > 0 {
		d.logger.Info("emptied the trash", "chunks", r.Chunks)
	}
	return err
}

// clockGap keeps a clock that is ahead from emptying the trash, which also lists the chunks of
// running uploads. Such a clock looks like a gap since the trash was last emptied, like downtime.
type clockGap struct {
	noticed time.Time // with a reading of the monotonic clock; zero without a gap
}

// pauses takes the current store.Records.TrashBacklog, and reports whether cleanup must wait.
func (g *clockGap) pauses(backlog time.Duration) bool {
	if backlog <= timescale.Hour {
		g.noticed = time.Time{}
		return false
	}
	if g.noticed.IsZero() {
		g.noticed = time.Now()
	}
	return time.Since(g.noticed) < clockPause
}
