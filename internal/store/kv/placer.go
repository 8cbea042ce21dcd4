package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Placer is a Store whose groups may each be partitioned over several nodes by a hash ring. When a
// node joins or leaves, some keys get a new owner node. The records of those keys are called
// misplaced until they are moved to the new owner. A group without misplaced records is called
// balanced. While a group is unbalanced, a Placer reads from all nodes of the group and removes
// nothing.
type Placer interface {
	Store
	// Nodes lists the group's nodes to which this process is connected.
	Nodes(group uint32) []string
	// HasSeveralNodes reports whether several nodes of a group are connected. Each backend of a
	// server counts as a node.
	HasSeveralNodes(group uint32) bool
	// Outage returns the part of a group that cannot be read because nodes are missing. It normally
	// sends no requests.
	Outage(ctx context.Context, group uint32) (Outage, error)
	// CheckBalanced returns nil if a group has no misplaced records. Otherwise it returns an error
	// that wraps ErrDegraded and names the remedy. To find out, it reads the group's topology log
	// (the history of ring changes) from every node.
	CheckBalanced(ctx context.Context, group uint32) error
	// ScanIsDue reports whether a group may have misplaced records although no node has joined or
	// left. That is so after the restart of a node, and if only an older release has declared the
	// group balanced. It normally sends no requests.
	ScanIsDue(ctx context.Context, group uint32) bool
	// AwaitsMerge reports whether nodes have joined or left since the group was last balanced, and
	// none is missing. It normally sends no requests.
	AwaitsMerge(ctx context.Context, group uint32) bool
	// MarkUnbalanced records that a misplaced record was found. A running search stays valid.
	MarkUnbalanced(ctx context.Context, group uint32) error
	// BeginScan starts a search for misplaced records, which the caller then performs with Strays.
	// It fails with ErrDegraded if the search could miss records, because a node is missing or
	// other registries may not know the latest ring change yet.
	BeginScan(ctx context.Context, group uint32) (Scan, error)
	// Strays calls f for each of a group's misplaced records whose ID is in the range r, and stops
	// at f's first error. If progress is not nil, Strays calls it periodically with the number of
	// records scanned so far on the current node, and that node's total.
	Strays(ctx context.Context, group uint32, r Range, progress func(scanned, total uint64), f func(Stray) error) error
	// ReadStray is like ReadID, but reads a misplaced record from the node that currently stores
	// it.
	ReadStray(ctx context.Context, s Stray, offset, size uint64) (Value, error)
	// Move copies a misplaced record to the node that owns its key, and verifies the copy. If that
	// node already has a newer version, the newer version is kept. On the old node, Move leaves an
	// empty record, which Sweep removes later. Move returns the number of bytes copied. It fails
	// with ErrMoving if the record is written concurrently; the caller can then retry.
	Move(ctx context.Context, s Stray) (bytes int64, err error)
	// Sweep removes the empty records that Move left several hours ago, and returns their number.
	Sweep(ctx context.Context, group uint32) (n int, err error)
	// Leave takes nodes off the ring, so that all their records become misplaced. It ignores nodes
	// that are not in the group.
	Leave(ctx context.Context, group uint32, remotes ...string) error
	// Holdings returns the groups in which the given node still owns keys or stores records,
	// including records of other programs. The node must not be stopped until the result is empty.
	Holdings(ctx context.Context, remote string) ([]Holding, error)
	// FinishLeave completes the departure of a node. Call it after all records of this namespace
	// were moved off the node. From then on, the node is not reported as missing when it stops. If
	// allNamespaces is set, the departure applies to every namespace. The caller must then be sure
	// that the node has no records of any namespace.
	FinishLeave(ctx context.Context, group uint32, remote string, allNamespaces bool) error
	// LostNodes returns the addresses of the nodes that MarkLost would declare lost.
	LostNodes(ctx context.Context, group uint32) ([]string, error)
	// MarkLost records that the records of all missing or wiped nodes are lost permanently. It
	// returns the nodes' addresses. If any nodes are expected, it fails with ErrDegraded if another
	// node is missing too.
	MarkLost(ctx context.Context, group uint32, expected ...string) (remotes []string, err error)
	// EndScan marks a group as balanced. Call it when the search that BeginScan started is complete
	// and no misplaced records remain. It fails with ErrDegraded if the ring has changed during the
	// search, or if another process has written with a different ring.
	EndScan(ctx context.Context, scan Scan) error
}

// Scan identifies a running search for misplaced records.
type Scan struct {
	Group     uint32
	Begun     format.Timestamp // timestamp of the search's announcement in the topology log
	RingEpoch int              // how many ring changes this process had seen when the search began
}

// Holding describes what one node still owns or stores in one group; see Placer.Holdings.
type Holding struct {
	Group   uint32
	Listed  bool  // true if this store uses the group, which means that Store.Groups lists it
	Owner   bool  // true if the node owns keys of the group; the field Records is then not filled in
	Records int64 // the number of records on the node, of all programs and namespaces
}

// Stray is a misplaced record: a record that is stored on a node that does not own its key.
type Stray struct {
	RecordInfo
	Group   uint32
	Remote  string // the node that stores the record
	Backend uint32
}

var (
	// ErrDegraded means that a "not found" answer cannot be trusted, because a group has misplaced
	// records, has an unreachable node, or is being backfilled. Callers put the cause before this
	// error's text, as in "reg2 is unreachable: removals and repairs are paused until this is
	// resolved".
	ErrDegraded = errors.New("removals and repairs are paused until this is resolved")
	// ErrRingPropagating means that the ring has changed so recently that other registries may not
	// know it yet. It wraps ErrDegraded.
	ErrRingPropagating = fmt.Errorf("nodes joined or left a moment ago: %w", ErrDegraded)
	// ErrMoving means that concurrent writes have prevented the move of a record.
	ErrMoving = errors.New("the record is being written concurrently")
)

// Outage describes the part of a group that cannot be read because nodes are missing.
type Outage struct {
	Nodes int // the number of missing nodes
	// Keys is a bit set that estimates which part of the key space is unreadable. It covers
	// OutageSamples evenly spaced IDs. Bit i is set if a read of the i-th of these IDs would fail.
	Keys uint64
}

// OutageSamples is the number of bits in Outage.Keys.
const OutageSamples = 64
