package driver

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// trashInterval is the mean interval between two runs of the trash collector. Intervals vary
// randomly by a third, so that several registries on one cluster do not run it at the same time.
const trashInterval = 20 * time.Minute

// startBackground starts the work that runs until the driver is closed.
func (d *fileDriver) startBackground(ctx context.Context, client *elliptics.Client) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isClosed {
		return
	}
	d.stopBackground = loop.Start(ctx, func(ctx context.Context) {
		if client.Settle(ctx) == nil { // Without routes, the tasks would begin with a false warning.
			d.runBackground(ctx)
		}
	})
}

// runBackground empties the trash periodically, backfills new disks, and rebalances groups.
func (d *fileDriver) runBackground(ctx context.Context) {
	defer check.StartBackfill(d.store)()
	if d.mode != Inspect {
		defer check.StartRebalancing(d.store)()
	}
	for {
		pause := trashInterval*2/3 + rand.N(trashInterval*2/3)
		if sleep.For(ctx, pause) != nil {
			return
		}
		r, err := d.store.EmptyTrash(ctx)
		switch {
		case err != nil && !errors.Is(err, context.Canceled):
			d.logger.Warn("could not empty the trash; will try again", "error", err)
		case r.Chunks > 0:
			d.logger.Info("emptied the trash", "chunks", r.Chunks)
		}
	}
}

func (d *fileDriver) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isClosed {
		return
	}
	d.isClosed = true
	if d.stopBackground != nil {
		d.stopBackground()
	}
	d.stopCatchingUp()
	_ = d.store.Close()
	_ = d.atEnd()
}
