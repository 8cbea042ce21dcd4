package node

import "github.com/elliptics-registry/elliptics-registry/internal/engine"

// SyncMode says when a write counts as stored.
type SyncMode int

const (
	// SyncAlways acknowledges a write once it is on stable storage. One sync
	// serves all writes that wait for it.
	SyncAlways = SyncMode(engine.SyncAlways)
	// SyncInterval acknowledges at once and syncs every Config.SyncInterval: a
	// power failure can lose that much.
	SyncInterval = SyncMode(engine.SyncInterval)
	// SyncNone acknowledges at once and leaves syncing to the engine. It is for
	// tests.
	SyncNone = SyncMode(engine.SyncNone)
)

// ParseSyncMode returns the mode named "always", "interval" or "none".
func ParseSyncMode(s string) (SyncMode, error) {
	m, err := engine.ParseSyncMode(s)
	return SyncMode(m), err
}

// String returns the name that ParseSyncMode reads.
func (m SyncMode) String() string { return engine.SyncMode(m).String() }
