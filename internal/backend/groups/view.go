package groups

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// view is what a process knows about a group at one time: its nodes, whether it is balanced, and
// its sync state. A view is immutable; placement.update builds a new one.
type view struct {
	routes      elliptics.Routes
	backends    []elliptics.BackendRef // the connected nodes
	fingerprint string                 // hash of the connected nodes' ids
	ring        []wire.ID              // all known ids, including those of missing nodes
	left        []string               // addresses of nodes that have left permanently

	missing        []string           // addresses of the missing nodes: known nodes whose ids are not on any connected node
	missingIDs     map[wire.ID]string // the ids of the missing nodes, with their addresses
	ringHistory    [][]wire.ID        // rings used for writes since the last rebalancing; set only if nodes are missing
	historyUnknown bool               // the field ringHistory could not be determined, so any key may be on a missing node
	nodesUnknown   bool               // no topology log could be read yet, so nodes may be missing unnoticed

	balanced     bool              // every record is on its owner
	scanIsDue    bool              // the last balanced ring is in use, but records may be misplaced
	awaitsMerge  bool              // all nodes are connected, but not in the last balanced ring
	propagating  time.Duration     // how much longer other registries may be unaware of the latest ring change
	previousRing []elliptics.Place // the ring that other registries may still use; nil if there is none
	dualWrite    time.Duration     // how much longer records are also written to their owners on previousRing

	syncState kv.SyncState
	readErr   error              // why the log or the markers of a node could not be read
	distrust  error              // why a single group refuses all requests; see checkSingleGroup
	pending   []format.ListEntry // topology log entries, such as a ring change, to append before the next write
	readAt    time.Time          // when the reading of the logs began
	expires   time.Time          // when to refresh the view even if the routes are unchanged
}

// isConnected reports whether a node is connected at an address.
func (v *view) isConnected(remote string) bool {
	return slices.ContainsFunc(v.backends, func(ref elliptics.BackendRef) bool { return ref.Remote == remote })
}

// checkBalanced returns nil if the group is balanced, and otherwise an error that explains why it
// is not.
func (v *view) checkBalanced() error {
	switch {
	case v.readErr != nil:
		return fmt.Errorf("a node of the group cannot be read: %w: %w", v.readErr, kv.ErrDegraded)
	case len(v.backends) == 0:
		return fmt.Errorf("%w: no node of the group is connected; start its nodes: %w", elliptics.ErrNoRoute, kv.ErrDegraded)
	case len(v.missing) > 0:
		return v.missingNodesError()
	case v.propagating > 0:
		return fmt.Errorf("other registries may not know the latest change of the ring for another %s: %w", v.propagating.Round(time.Second), kv.ErrRingPropagating)
	case !v.balanced:
		return fmt.Errorf("nodes have joined or left; run \"elliptics-registry merge\", which moves records to the nodes that own them now: %w", kv.ErrDegraded)
	}
	return nil
}

// missingNodesError returns an error that explains why nodes are missing. Usually their server is
// unreachable. A node also counts as missing if its server is connected but has a new disk, because
// the ids of the old disk are then absent from the routes.
func (v *view) missingNodesError() error {
	unreachable := slices.DeleteFunc(slices.Clone(v.missing), v.isConnected)
	if len(unreachable) > 0 {
		return fmt.Errorf("%s is unreachable and may have data that the other nodes lack; start it or, if it is gone permanently, run \"elliptics-registry merge --gone\": %w",
			strings.Join(unreachable, " "), kv.ErrDegraded)
	}
	return fmt.Errorf("%s is running with a different disk, and its previous disk may have data that the other nodes lack; "+
		"mount that disk or, if it is gone permanently, run \"elliptics-registry merge --gone\": %w",
		strings.Join(v.missing, " "), kv.ErrDegraded)
}

// notFound returns the error for a key that was not found on any connected node.
func (p *placement) notFound(id wire.ID) error {
	return &elliptics.Error{Op: "read", Group: p.group, Key: id, Err: wire.ErrNotFound}
}

// checkConnected returns an error if the view has no node. The client would send the request to
// whichever node has connected since.
func (p *placement) checkConnected(v *view, op string, id wire.ID) error {
	if len(v.backends) > 0 {
		return nil
	}
	var cause error = elliptics.ErrNoRoute
	if _, err := p.session.Owner(p.group, id); err != nil {
		cause = errors.Unwrap(err) // It names the groups that are connected.
	}
	return &elliptics.Error{Op: op, Group: p.group, Key: id, Err: cause}
}

// checkReachable returns an error if a missing node may have the newest version of a key.
func (p *placement) checkReachable(v *view, id wire.ID) error {
	if remote := v.missingOwner(id); remote != "" {
		return &elliptics.Error{Op: "read", Group: p.group, Remote: remote, Key: id, Err: errOwnerMissing}
	}
	return nil
}

// errOwnerMissing means that a missing node may have the only or the newest version of a record.
var errOwnerMissing = fmt.Errorf("%w: the node that may have the record is unreachable, or its disk was replaced", elliptics.ErrNoRoute)

// missingOwner returns the address of a missing node that has owned the given key at some time
// since the group was last balanced. It returns "" if there is no such node.
func (v *view) missingOwner(id wire.ID) string {
	if len(v.missingIDs) == 0 {
		return ""
	}
	if v.historyUnknown {
		return v.missing[0]
	}
	for _, ring := range v.ringHistory {
		i, found := slices.BinarySearchFunc(ring, id, wire.ID.Compare)
		if !found {
			i += len(ring) - 1
		}
		if remote := v.missingIDs[ring[i%len(ring)]]; remote != "" {
			return remote
		}
	}
	return ""
}
