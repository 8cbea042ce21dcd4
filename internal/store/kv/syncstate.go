package kv

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// SyncTracker is a Store that detects when a group has lost records.
type SyncTracker interface {
	// SyncState returns the cached sync state of a group, or an error while the state is unknown.
	// Because it is called for every read, it normally sends no requests. It queries the servers
	// only when the connections have changed, and for a periodic refresh.
	SyncState(ctx context.Context, group uint32) (SyncState, error)
	// RefreshSyncState reads the sync state from the servers, because another process may have
	// backfilled the group.
	RefreshSyncState(ctx context.Context, group uint32) (SyncState, error)
	// MarkInSync records that a group is in sync, and stores groupCount as the group's
	// SyncState.GroupCount. lostAt is the SyncState.LostAt that the caller has read earlier.
	// MarkInSync fails with ErrStale if the group has lost records since that read.
	MarkInSync(ctx context.Context, group uint32, lostAt format.Timestamp, groupCount int) error
	// MarkBootstrap sets a group's SyncState.Bootstrap flag, and stores count as its
	// SyncState.BootstrapCount. A count of 0 means that the number of flagged groups is not known
	// yet, and never overwrites a nonzero count. Like MarkInSync, MarkBootstrap fails with ErrStale
	// if the group's SyncState.LostAt no longer equals lostAt.
	MarkBootstrap(ctx context.Context, group uint32, lostAt format.Timestamp, count int) error
}

// SyncState says whether a group's answers count toward a quorum. It is zero for a group whose
// state was never recorded.
type SyncState struct {
	LostAt format.Timestamp // when the group was last found to have lost records or to be a new, empty group; 0 if never
	InSync bool             // the group has every write that it has acknowledged
	// GroupCount is the number of groups that the store had when this group was marked as in sync.
	// Readers derive the quorum size from it. In a new store, GroupCount stays 0 until every group
	// has been marked as in sync.
	GroupCount int

	// Bootstrap means that the group was reachable at the first write to the store, and has lost no
	// records since. Until the groups of a new store have been marked as in sync for the first
	// time, a group with this flag counts toward a quorum even if InSync is false.
	Bootstrap bool
	// BootstrapCount is the number of groups that were given the Bootstrap flag. It is 0 until all
	// of these groups have the flag.
	BootstrapCount int
}
