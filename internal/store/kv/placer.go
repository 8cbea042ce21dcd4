package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Placer is a Store whose groups may be partitioned over several nodes. When a node joins or
// leaves, keys get new owners, and their records are misplaced until they are moved. A group
// without misplaced records is balanced. While a group is unbalanced, a Placer reads from all its
// nodes and removes nothing.
type Placer interface {
	Scanner
	// Nodes lists the nodes of a group that are connected.
	Nodes(group uint32) []string
	// Outage returns the part of a group that cannot be read because nodes are missing. It
	// normally sends no requests.
	Outage(ctx context.Context, group uint32) (Outage, error)
	// CheckBalanced reads the topology log of a group from every node. It returns nil if the group is
	// balanced, and otherwise an error that wraps ErrDegraded and names the remedy.
	CheckBalanced(ctx context.Context, group uint32) error
	// BeginScan starts a search for misplaced records, which the caller then performs with Strays. It fails with
	// ErrDegraded if the search could miss records, because a node is missing or other registries may not know the
	// latest ring change yet.
	BeginScan(ctx context.Context, group uint32) (Scan, error)
	// Strays calls f for every misplaced record of a group whose id is in r, and stops at f's first error. If the
	// callback in the parameter named "seen" is not nil, it is called periodically with the number of records
	// scanned on the current node and the total number of records on that node.
	Strays(ctx context.Context, group uint32, r Range, seen func(done, total uint64), f func(Stray) error) error
	// ReadStray is ReadID for a misplaced record.
	ReadStray(ctx context.Context, s Stray, offset, size uint64) (Value, error)
	// Move copies a misplaced record to its owner, verifies the copy, and leaves an empty record for Sweep to
	// remove. If the owner already has a newer version, that version is kept. Move returns the number of bytes
	// copied. It fails with ErrMoving if the record is written concurrently; the caller can then retry.
	Move(ctx context.Context, s Stray) (bytes int64, err error)
	// Sweep removes the empty records that Move left several hours ago, and returns their number.
	Sweep(ctx context.Context, group uint32) (n int, err error)
	// Leave takes nodes off the ring, so that all their records become misplaced. It ignores nodes
	// that are not in the group.
	Leave(ctx context.Context, group uint32, remotes ...string) error
	// Holdings returns the groups that prevent the given node from being stopped. These are the groups in which the
	// node still owns keys or still stores records, including records of other programs.
	Holdings(ctx context.Context, remote string) ([]Holding, error)
	// FinishLeave completes the departure of a node after all records of this namespace were moved away. The node
	// is then not reported as missing when it stops. Setting the parameter named "all" states that the node has no
	// records of any namespace, so the departure applies to every namespace.
	FinishLeave(ctx context.Context, group uint32, remote string, all bool) error
	// MarkLost records that all missing nodes are lost permanently, together with their records. It
	// returns their addresses.
	MarkLost(ctx context.Context, group uint32) (remotes []string, err error)
	// EndScan marks a group as balanced after a search that has left no misplaced record. It fails
	// with ErrDegraded if the ring has changed during the search.
	EndScan(ctx context.Context, scan Scan) error
}

// Scan identifies a running search for misplaced records.
type Scan struct {
	Group  uint32
	Routes string // fingerprint of the ring when the search began
	Newest format.Timestamp
}

// Holding describes a node's share of a group.
type Holding struct {
	Group   uint32
	Listed  bool  // the group is one of Store.Groups
	Owner   bool  // the node owns keys of the group; in that case, Records is not filled in
	Records int64 // the number of records on the node, of all programs and namespaces
}

// Stray is a misplaced record.
type Stray struct {
	RecordInfo
	Group   uint32
	Remote  string // the node that stores the record
	Backend uint32
}

var (
	// ErrDegraded means that a record that is not found may still exist, because a group is unbalanced, has an
	// unreachable node, or is being backfilled. It follows the cause: "reg2 is unreachable: removals and repairs are
	// paused until this is resolved".
	ErrDegraded = errors.New("removals and repairs are paused until this is resolved")
	// ErrRingPropagating means that the ring has changed so recently that other registries may not know it
	// yet. It wraps ErrDegraded.
	ErrRingPropagating = fmt.Errorf("nodes joined or left a moment ago: %w", ErrDegraded)
	// ErrMoving means that concurrent writes have prevented the move of a record.
	ErrMoving = errors.New("the record is being written concurrently")
)

// Outage describes the part of a group that cannot be read because nodes are missing.
type Outage struct {
	Nodes int // the number of missing nodes
	// Keys samples the key space at OutageSamples evenly spaced ids. Bit i is set if a read of
	// sample i would fail.
	Keys uint64
}

// OutageSamples is the number of bits in Outage.Keys.
const OutageSamples = 64
