package groups

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// view is an immutable snapshot of a placement.
type view struct {
	routes   elliptics.Routes
	backends []elliptics.BackendRef // connected ones
	print    string                 // fingerprint of the ids on the ring
	missing  []string               // known nodes that are not connected
	left     []string               // nodes that have left permanently
	ring     []wire.ID              // all known ids, including those of missing nodes
	gone     map[wire.ID]string     // ids in ring of missing nodes, with their addresses
	past     [][]wire.ID            // if nodes are missing: the rings on which records may have been written
	anywhere bool                   // if nodes are missing: some of those rings are unknown
	settled  bool
	young    time.Duration     // how much longer other registries may not know the latest change
	former   []elliptics.Place // the ring that those use; nil if all use the present one
	twice    time.Duration     // how much longer records are also written to their owners on the former ring
	memory   replica.Memory
	unread   error // why the notes of a node could not be read
	pending  []format.ListEntry
	again    time.Time // when to refresh the view even if routes are unchanged
}

// has reports whether a node is connected.
func (v *view) has(remote string) bool {
	return slices.ContainsFunc(v.backends, func(ref elliptics.BackendRef) bool { return ref.Remote == remote })
}

// unsettled returns an error that explains why a group is not settled, or nil
// if it is.
func (v *view) unsettled() error {
	switch {
	case v.unread != nil:
		return fmt.Errorf("a node of the group cannot be read: %w: %w", v.unread, replica.ErrUnsettled)
	case len(v.missing) > 0:
		return v.missingNodesError()
	case v.young > 0:
		return fmt.Errorf("other registries may not know the latest change for another %s: %w", v.young.Round(time.Second), replica.ErrYoung)
	case len(v.backends) == 0:
		return fmt.Errorf("no node of the group is connected: %w", replica.ErrUnsettled)
	case !v.settled:
		return fmt.Errorf("nodes have joined or left; run elliptics-registry merge, which moves records to the nodes that own them now: %w", replica.ErrUnsettled)
	}
	return nil
}

// missingNodesError explains why nodes are missing. A node is also missing if a node with other ids
// is connected at its address, which is what a server does after its disk was replaced.
func (v *view) missingNodesError() error {
	unreachable := slices.DeleteFunc(slices.Clone(v.missing), v.has)
	if len(unreachable) > 0 {
		return fmt.Errorf("%s is unreachable and may have data that the other nodes lack; start it or, if it is gone permanently, run elliptics-registry merge --gone: %w",
			strings.Join(unreachable, " "), replica.ErrUnsettled)
	}
	return fmt.Errorf("%s is running with a different disk, and its previous disk may have data that the other nodes lack; mount that disk or, if it is gone permanently, run elliptics-registry merge --gone: %w",
		strings.Join(v.missing, " "), replica.ErrUnsettled)
}

// absent returns the error for a key that no connected node has: either the key
// does not exist, or the node that may have it is unreachable.
func (p *placement) absent(v *view, id wire.ID) error {
	if err := p.away(v, id); err != nil {
		return err
	}
	return &elliptics.Error{Op: "read", Group: p.group, Key: id, Err: wire.ErrNotFound}
}

// away returns an error if an unreachable node may have the newest version of a key.
func (p *placement) away(v *view, id wire.ID) error {
	if remote := v.missingOwner(id); remote != "" {
		return &elliptics.Error{Op: "read", Group: p.group, Remote: remote, Key: id, Err: errAway}
	}
	return nil
}

// errAway means that an unreachable node may have a key, or a newer version of it.
var errAway = fmt.Errorf("%w: the node that may have the record is unreachable or has a different disk", elliptics.ErrNoRoute)

// missingOwner returns a missing node that owns a key, or has owned it since the group was
// last balanced; "" if there is none.
func (v *view) missingOwner(id wire.ID) string {
	if len(v.gone) == 0 {
		return ""
	}
	if v.anywhere {
		return v.missing[0]
	}
	for _, ring := range v.past {
		i, found := slices.BinarySearchFunc(ring, id, wire.ID.Compare)
		if !found {
			i += len(ring) - 1
		}
		if remote := v.gone[ring[i%len(ring)]]; remote != "" {
			return remote
		}
	}
	return ""
}
