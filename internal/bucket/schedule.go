package bucket

import "time"

const (
	// interval is the longest time between two scans of the registry for changes. A round that
	// finds no changes sends one request to the bucket.
	interval = 30 * time.Second
	// minSpacing is the minimum time from one scan of the registry to the start of an unscheduled
	// round. Such a round starts because the registry has changed, or because the evictor is
	// waiting for a snapshot.
	minSpacing = time.Second
	// earlyBurst and earlySpacing limit the rate of early snapshots, which are written in response
	// to a change instead of at the regular interval. After a burst of earlyBurst such snapshots,
	// only one is allowed per earlySpacing. This limits the requests to the bucket under constant
	// load.
	earlyBurst   = 10
	earlySpacing = 20 * time.Second
	// evictRetry is the longest pause before a failed round, upload, or eviction is retried, if
	// eviction is enabled. It is short, because the disk keeps filling during the pause.
	evictRetry = 5 * time.Second
)

// roundKind selects which steps a backup round performs: scanning the registry, checking the
// bucket, or both.
type roundKind int

const (
	noRound roundKind = iota
	// confirmingRound does not scan the registry. It only records which snapshots have become
	// complete because their uploads have finished.
	confirmingRound
	// earlyRound scans the registry, and contacts the bucket only if the catalog has changed.
	earlyRound
	// fullRound scans the registry, and lists the bucket's snapshots even if nothing has changed.
	fullRound
)

// situation holds the inputs of the decision to start a round.
type situation struct {
	// sinceChecked is the time since the last round that both scanned the registry and contacted
	// the bucket. sinceScan is the time since the last round that scanned the registry.
	sinceChecked, sinceScan time.Duration
	// earlyDebt implements the rate limit for early rounds. Each early round that contacts the
	// bucket adds earlySpacing to the debt, and each second that passes takes a second off. With no
	// debt, a burst of earlyBurst rounds is allowed.
	earlyDebt time.Duration

	failed    bool // the last round has failed
	evicts    bool // eviction is enabled (Options.Local)
	requested bool // Sync or Finish has asked for a round since the last round began
	// syncWaits means that a requested sync is ready to start: it has not started yet, and no
	// earlier sync is still in progress.
	syncWaits    bool
	evictorWaits bool // some blobs cannot be evicted until a snapshot refers to them
	changed      bool // the registry may have changed since the last scan
	uploaded     bool // a snapshot is waiting for its blobs, and their uploads have finished or failed
}

// nextRound returns the kind of backup round to start now, or noRound if none is due.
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

// allowsEarlyRound reports whether an early round may start now. The last round must have
// succeeded, the last scan must be at least minSpacing ago, and the rate limit must allow the
// round. That limit is a token bucket, implemented with the generic cell rate algorithm (GCRA).
func (s situation) allowsEarlyRound() bool {
	return !s.failed && s.sinceScan >= minSpacing && s.earlyDebt <= (earlyBurst-1)*earlySpacing
}
