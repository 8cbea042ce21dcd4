package bucket

import "time"

const (
	// interval is the longest time between two scans of the registry for changes. A round that
	// finds no changes sends one request to the bucket.
	interval = 30 * time.Second
	// minSpacing is the shortest time between a scan and a round that a change or the evictor
	// starts.
	minSpacing = time.Second
	// Up to earlyBurst early snapshots can follow each other closely. After that, they are
	// earlySpacing apart, which limits the requests under constant load.
	earlyBurst   = 10
	earlySpacing = 20 * time.Second
	// evictRetry is the longest pause after a failed round, upload, or pass of a registry that
	// evicts, whose disk fills in the meantime.
	evictRetry = 5 * time.Second
)

// roundKind says how much a round does.
type roundKind int

const (
	noRound roundKind = iota
	// confirmingRound records the checkpoints whose uploads have finished, without a scan.
	confirmingRound
	// earlyRound scans the registry, and contacts the bucket only if the catalog has changed.
	earlyRound
	// fullRound scans the registry, and always checks the bucket.
	fullRound
)

// situation holds the inputs of the decision to start a round.
type situation struct {
	// sinceChecked is the time since the last scan that was checked against the bucket, and
	// sinceScan is the time since any scan.
	sinceChecked, sinceScan time.Duration
	// earlyDebt is the time until the allowance for early snapshots is full again.
	earlyDebt time.Duration

	failed    bool // the last round has failed
	evicts    bool // eviction is enabled (Options.Local)
	requested bool // a sync or a stop has asked for a round since the last one began
	// syncWaits says that a sync had to wait for an earlier one, which has now finished.
	syncWaits    bool
	evictorWaits bool // blobs cannot leave the disk until a snapshot names them
	changed      bool // the registry may have changed since the last scan
	uploaded     bool // uploads that a checkpoint waits for have finished or failed
}

// nextRound returns the round to start now.
func (s situation) nextRound() roundKind {
	switch {
	case s.requested, s.sinceChecked >= interval:
		return fullRound
	case s.failed && s.evicts && s.sinceChecked >= evictRetry:
		return fullRound
	case s.failed:
		return noRound
	case s.syncWaits, s.evictorWaits && s.sinceChecked >= minSpacing:
		return fullRound
	case s.changed && s.allowsEarlyRound() && !s.uploaded:
		return earlyRound
	case s.uploaded:
		return confirmingRound
	}
	return noRound
}

// allowsEarlyRound is a token bucket, in the form of the generic cell rate algorithm.
func (s situation) allowsEarlyRound() bool {
	return !s.failed && s.sinceScan >= minSpacing && s.earlyDebt <= (earlyBurst-1)*earlySpacing
}
