package driver

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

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
	d.emptyTrashPeriodically(ctx)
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
	if d.stopMetrics != nil {
		d.stopMetrics()
	}
	d.stopCatchingUp()
	_ = d.store.Close()
	_ = d.atEnd()
}
