package quorum

import (
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// trust decides which groups count toward a read quorum. Its fields are the largest GroupCount and
// BootstrapCount (see kv.SyncState) that any group has reported. They show which of three stages
// the store has reached:
//
//   - Both fields are 0: the store is new, or was written by a release that keeps no sync states.
//     Every group is trusted.
//   - Only bootstrapCount is set: writes have begun, but the groups have not been marked as in sync
//     yet. A group is trusted if it has lost no records since the first write.
//   - groupCount is set: this is the normal stage. A group is trusted only if it is marked as in
//     sync.
type trust struct{ groupCount, bootstrapCount int }

func trustOf(states ...kv.SyncState) (t trust) {
	for _, state := range states {
		t.groupCount, t.bootstrapCount = max(t.groupCount, state.GroupCount), max(t.bootstrapCount, state.BootstrapCount)
	}
	return t
}

// counts reports whether the answers and votes of a group count toward a quorum.
func (t trust) counts(state kv.SyncState) bool {
	switch {
	case t.groupCount > 0:
		return state.InSync
	case t.bootstrapCount > 0:
		return state.InSync || state.Bootstrap || state.LostAt == 0
	}
	return true
}

// needed returns how many trusted groups (see trust.counts) must answer a read. With that many, the
// read overlaps every majority that may have acknowledged a write: for example, 2 of 3 groups, or 2
// of 4. "configured" is the total number of groups.
func (t trust) needed(configured int) int {
	n := configured
	if t.groupCount > 0 {
		n = min(n, t.groupCount)
	}
	return n - n/2
}

// enough reports whether the answering groups together have every acknowledged write.
func (t trust) enough(answering []kv.SyncState, configured int) bool {
	n := 0
	for _, state := range answering {
		if t.counts(state) {
			n++
		}
	}
	return n >= t.needed(configured) || t == trust{}
}

// majorityLost reports whether so many groups have lost records that an acknowledged write may be
// gone from all groups. "known" holds the sync states that could be read; the other groups are
// assumed to be intact.
//
// Every group that is not trusted (see trust.counts) is treated as wiped, even if it is merely new.
// A new group cannot be told apart from one that has acknowledged writes and then lost its disk.
func (t trust) majorityLost(known []kv.SyncState, configured int) bool {
	intact := configured
	for _, state := range known {
		if !t.counts(state) {
			intact--
		}
	}
	return intact < t.needed(configured)
}

// SyncStates maps the ID of every group to its sync state.
type SyncStates map[uint32]kv.SyncState

func (all SyncStates) list() []kv.SyncState { return slices.Collect(maps.Values(all)) }

// GroupCount returns the largest kv.SyncState.GroupCount, which is the number of groups that the
// store had when a group was marked as in sync. The result is 0 if the groups have never been
// marked.
func (all SyncStates) GroupCount() int { return trustOf(all.list()...).groupCount }

// OutOfSync lists the groups that need a backfill, sorted by ID.
func (all SyncStates) OutOfSync() (groups []uint32) {
	t := trustOf(all.list()...)
	for g, state := range all {
		if !t.counts(state) {
			groups = append(groups, g)
		}
	}
	slices.Sort(groups)
	return groups
}

// BootstrappedTwice reports whether two processes have each treated the store as new, and have set
// kv.SyncState.Bootstrap in different groups. That happens if the second process could not see the
// flags of the first. The flags then no longer show which groups have the store's earliest writes.
//
// A process stores the number of groups that it has flagged (BootstrapCount). If more groups than
// that have the flag, another process must have flagged some of them.
func (all SyncStates) BootstrappedTwice() bool {
	marked, smallestCount := 0, len(all)
	for _, state := range all {
		if state.BootstrapCount > 0 {
			marked, smallestCount = marked+1, min(smallestCount, state.BootstrapCount)
		}
	}
	return all.GroupCount() == 0 && marked > smallestCount
}

// MajorityLost reports whether an acknowledged write may be gone from all groups.
func (all SyncStates) MajorityLost() bool {
	states := all.list()
	return trustOf(states...).majorityLost(states, len(states))
}
