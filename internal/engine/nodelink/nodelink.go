// Package nodelink lets this module replicate the records of an embedded node, without methods
// that every user of package node would see.
package nodelink

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Replicate has r keep a group of a *node.Node the same on several nodes, and returns the group's
// records on this one. The group must have one backend. It cannot be undone before the node ends.
// Package node sets it.
var Replicate func(node any, group uint32, r Replicator) (Records, error)

// A Replicator keeps a group the same on several nodes. The node passes the changes of those who
// connect to it on, and calls ReadBarrier before each read. Errors are of type wire.Status, or become
// wire.ErrIO.
type Replicator interface {
	// Write does what a WRITE with some flags does. Data is not used afterwards.
	Write(ctx context.Context, flags wire.Flags, io wire.IOAttr, data []byte) error
	// Remove does what a DEL does.
	Remove(ctx context.Context, id wire.ID) error
	// ReadBarrier returns once this node has all records that were acknowledged before.
	ReadBarrier(ctx context.Context) error
	// Restore fetches a damaged or missing record from another node. It fails with
	// wire.ErrNotFound or wire.ErrChecksum only if none has it.
	Restore(ctx context.Context, id wire.ID, damaged bool) error
}

// Records are those of a group that is replicated. Only their user changes them. Errors match
// wire.ErrChecksum for damage, wire.ErrIO for a read error, and wire.ErrNoSpace for a full disk.
type Records interface {
	// Get returns the newest state of a record, which a crash may undo.
	Get(ctx context.Context, id wire.ID, data bool) (State, error)
	// Put replaces a record, or appends data to it. Of one that does not exist, the index remains.
	// It returns when the change precedes all later ones; wait returns when it is durable. Lazy means
	// that nobody waits: a later change that is not lazy makes it durable.
	Put(ctx context.Context, id wire.ID, s State, more, lazy bool) (wait func(context.Context) error, err error)
	// PutContent is Put for a record without an index. It fails with wire.ErrNoSpace unless HasRoom.
	PutContent(ctx context.Context, id wire.ID, c Content) (wait func(context.Context) error, err error)
	// HasRoom reports whether the disk has room for a record of some bytes. Put takes space that is kept
	// for removals if there is none.
	HasRoom(size int) bool
	// Err returns why changes do not become durable any more; nil if they do.
	Err() error
	// Erase leaves nothing of a record.
	Erase(ctx context.Context, id wire.ID) error
	// Scan calls f for the states from an id to another one, in order, until it returns false. Changes
	// may be missing if they were made during the call, or if Err is not nil afterwards.
	Scan(ctx context.Context, first, last wire.ID, f func(id wire.ID, s State, data func() ([]byte, error)) bool) error
}

// State is what a node has under an id.
type State struct {
	Index     uint64 // of the last change, as the user counts them; below 1<<48; 0 if nobody counted
	Exists    bool   // false: there is no record, or only what Put left of a removed one
	Timestamp wire.Time
	UserFlags uint64
	Size      uint64 // bytes
	Data      []byte // if asked for
}

// Content is a record that is written once.
type Content struct {
	Timestamp wire.Time
	UserFlags uint64
	Data      [][]byte // one after the other
	Cold      bool     // it need not stay in the page cache
}
