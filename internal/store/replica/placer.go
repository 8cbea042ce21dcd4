package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Placer is a Store whose groups may have several nodes, each of which has a
// part of the keys. When a node joins or leaves, keys get other owners, and
// their records stay where they are: they are misplaced until they are moved.
// A Placer finds them there. Until it is settled, it reads what several nodes
// have, and removes nothing.
type Placer interface {
	Scanner
	// Nodes lists the nodes of a group that are connected.
	Nodes(group uint32) []string
	// Gaps returns the part of a group that cannot be read because nodes are missing. It
	// normally sends no requests.
	Gaps(ctx context.Context, group uint32) (Gaps, error)
	// Settled asks every node of a group again for its notes on routes. It
	// returns nil if a record that its owner lacks does not exist; otherwise an
	// error that wraps ErrUnsettled and says what to do.
	Settled(ctx context.Context, group uint32) error
	// BeginScan begins to look for misplaced records, which Strays does. It
	// fails with ErrUnsettled while that would prove nothing: a node is away,
	// or routes changed so lately that others may not know it yet.
	BeginScan(ctx context.Context, group uint32) (Scan, error)
	// Strays calls f for every record of a group whose id is from first to last
	// and that is on a node which does not own it; it ends with f's error.
	// seen, if not nil, is called now and then with the numbers of records that
	// a node has passed, and has.
	Strays(ctx context.Context, group uint32, r Range, seen func(done, total uint64), f func(Stray) error) error
	// ReadStray is ReadID for a misplaced record.
	ReadStray(ctx context.Context, s Stray, offset, size uint64) (Value, error)
	// Move brings a misplaced record to its owner, reads it there again, and
	// leaves an empty record in its place, which Sweep removes. It returns how
	// many bytes were read and written. A newer version at the owner stays. It
	// fails with ErrMoving while others write the record; then it can be tried
	// again.
	Move(ctx context.Context, s Stray) (bytes int64, err error)
	// Sweep removes the empty records that Move left hours ago, and returns how
	// many those were.
	Sweep(ctx context.Context, group uint32) (n int, err error)
	// Leave prepares nodes for leaving: they own nothing any more, and all that they
	// have is misplaced. It does nothing for one that has no part of the group.
	Leave(ctx context.Context, group uint32, remotes ...string) error
	// Holdings lists what keeps a node from being stopped: its groups in which it
	// still owns keys, or has records of any program.
	Holdings(ctx context.Context, remote string) ([]Holding, error)
	// Left ends what Leave began, after all records of this namespace were moved:
	// nothing is missed when the node stops. With all, that is so for every
	// namespace, since the node has no records at all.
	Left(ctx context.Context, group uint32, remote string, all bool) error
	// Gone notes that every node that is known and not connected has left for
	// good, with all that it had. It returns their addresses.
	Gone(ctx context.Context, group uint32) (remotes []string, err error)
	// EndScan ends a scan that found nothing misplaced, or moved all of it. From
	// then on the group is settled, unless its routes changed meanwhile:
	// ErrUnsettled.
	EndScan(ctx context.Context, scan Scan) error
}

// Scan is a search for misplaced records that is under way.
type Scan struct {
	Group  uint32
	Routes string // that it began with
	Newest format.Timestamp
}

// Holding is what a node has of a group.
type Holding struct {
	Group   uint32
	Listed  bool  // the group is one of Store.Groups
	Owner   bool  // the node owns keys of the group; then its records are not counted
	Records int64 // of all programs and namespaces
}

// Stray is a misplaced record.
type Stray struct {
	Found
	Group   uint32
	Remote  string // the node that has it
	Backend uint32
}

var (
	// ErrUnsettled means that some records of a group may be on nodes that do
	// not own them, or on a node that is away. A record that is not found may
	// exist.
	ErrUnsettled = errors.New("nothing is removed or repaired meanwhile")
	// ErrYoung means that routes have changed so lately that others may not
	// know it yet. It wraps ErrUnsettled.
	ErrYoung = fmt.Errorf("nodes have joined or left a moment ago: %w", ErrUnsettled)
	// ErrMoving means that a misplaced record is written again and again.
	ErrMoving = errors.New("others write it at the same time")
)

// Settled returns nil if something that a group does not find does not exist,
// for every group; otherwise an error that wraps ErrUnsettled. It is called
// before anything is removed or repaired.
func (gs *Groups) Settled(ctx context.Context) error {
	if err := gs.settledMemory(ctx); err != nil {
		return err
	}
	p, ok := gs.Store.(Placer)
	if !ok {
		return nil
	}
	for _, g := range gs.IDs {
		if err := p.Settled(ctx, g); err != nil {
			return fmt.Errorf("group %d: %w", g, err)
		}
	}
	return nil
}
