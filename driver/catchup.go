package driver

import (
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
)

// startCatchingUp records which groups miss the driver's writes. In mode Serve, it also copies the
// writes that a group has missed of any process, and verifies and heals replicas. It must be called
// before the first write, and stop ends all work of the store.
//
// Distribution's commands exit without closing their driver. Their writer entry then expires, and
// a registry compares all groups, as after a crash.
func startCatchingUp(records *store.Records, mode Mode, p config.Parameters, reconnects func() uint64) (stop func()) {
	groups := records.Groups()
	if len(groups.IDs) == 1 {
		return func() {}
	}
	groups.KeepWriterEntry()
	finishMarking := groups.StartMarkingGaps()
	if mode != Serve {
		return finishMarking
	}
	stopCopying := catchup.Start(records, catchup.Options{Rate: p.CatchUpLimit(), Verifies: !p.SkipsVerification, Reconnects: reconnects})
	return func() {
		stopCopying()
		finishMarking()
	}
}
