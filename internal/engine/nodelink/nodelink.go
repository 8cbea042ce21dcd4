// Package nodelink gives the storage backends access to the internals of an embedded node, without
// adding methods to the public package node.
//
// In a cluster, the node and Raft call each other through two interfaces. When the node receives a
// write on its socket, for example from a command-line tool, it passes the write to Raft through a
// Replicator. Raft applies committed changes to the node's storage through Records.
package nodelink

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Node has the operations of an embedded node that only the storage backends may use.
type Node interface {
	Log

	// Replicate makes r handle all changes to one group, until the node stops. The result gives
	// access to the node's records of that group. The group must have exactly one Elliptics
	// backend, that is, one engine.DB on the node.
	Replicate(group uint32, r Replicator) (Records, error)
	// Revision returns engine.DB.Revision for a record, or 0 if the node has no open engine.DB for
	// the record's group and ID.
	Revision(group uint32, id wire.ID) uint64
	// Writes reports the changes of all records, including those by the node's external clients.
	Writes() *loop.Signal
	// SetVolatile sets a volatile record, which exists only in memory. READ finds it in any group,
	// and all other commands ignore it. data must be short, and must never change.
	SetVolatile(id wire.ID, data []byte)
	// Unlinked returns the results of engine.DB.Unlinked for all open stores.
	Unlinked() []string
	// DeadMounts counts the open stores for which engine.DB.HasDeadMount holds.
	DeadMounts() int
	// CheckClaim returns an error if another process has taken over the data directory. Call it
	// before changing any file there.
	CheckClaim() error
	// LostClaim returns the last result of CheckClaim, which the node also calls every few seconds.
	// It never waits for the disk.
	LostClaim() error
	// DamagedFiles returns the results of engine.DB.DamagedFiles for all open stores.
	DamagedFiles() []string
	// CheckDisk is the in-process form of a LOOKUP with wire.FlagCheckDisk or wire.FlagRewrite.
	CheckDisk(ctx context.Context, group uint32, id wire.ID, flags wire.Flags) error
	// OnCorrupt sets the receiver of engine.Options.OnCorrupt for all stores.
	OnCorrupt(func(wire.ID))
	// LastLoss returns the latest result of engine.DB.LastLoss among the open stores.
	LastLoss() time.Time
	// LastHole is like LastLoss, for engine.DB.LastHole.
	LastHole() time.Time
	// FoundIndexDamage reports whether the index of any store has been found damaged, even if it
	// was rebuilt since.
	FoundIndexDamage() bool
	// SetReadOnly makes the whole node refuse or accept writes, like the command STATUS.
	SetReadOnly(readOnly bool)
	// SetClassifier makes requests for defragmentation use engine.DB.CompactContent.
	SetClassifier(c engine.Classifier)
}

// Log lets a caller choose when it waits for the disk. The group must have exactly one backend.
type Log interface {
	// WriteDeferred is like node.Node.Write, with engine.Change.Deferred.
	WriteDeferred(ctx context.Context, group uint32, flags wire.Flags, io wire.IOAttr, data [][]byte, done func()) (wait func(context.Context) error, err error)
	// ReadNewest is like node.Node.Read, but may return a state that is not durable yet.
	ReadNewest(ctx context.Context, group uint32, io *wire.IOAttr) (data []byte, free func(), err error)
	// Pending returns a function that waits until the current state of a record is durable, or nil
	// if it is durable already.
	Pending(group uint32, id wire.ID) (wait func(context.Context) error)
	// Syncer returns engine.DB.Sync for the store that is open now, or nil if the group has no open
	// store, or several backends.
	Syncer(group uint32) (sync func(context.Context) error)
}

// Link is embedded in node.Node. It exports no field or method, so other packages can get the Node
// in it only through the function Of.
type Link struct{ node Node }

// NewLink returns a Link to n.
func NewLink(n Node) Link { return Link{n} }

func (l *Link) linkedNode() Node { return l.node }

// Of returns the internal operations of a *node.Node.
func Of(n interface{ linkedNode() Node }) Node { return n.linkedNode() }

// A Replicator replicates a group over several nodes. The node forwards its clients' changes to the
// Replicator, and calls ReadBarrier before each read. An error that is not a wire.Status is sent to
// the client as wire.ErrIO.
type Replicator interface {
	// Write executes a WRITE command of the Elliptics protocol. It does not keep a reference to the
	// data after it returns.
	Write(ctx context.Context, flags wire.Flags, io wire.IOAttr, data []byte) error
	// Remove executes a DEL command of the Elliptics protocol.
	Remove(ctx context.Context, id wire.ID) error
	// ReadBarrier returns once this node has applied every write that was acknowledged before the
	// call.
	ReadBarrier(ctx context.Context) error
	// Restore fetches a record from another node. The argument "damaged" is true if the local copy
	// is damaged, and false if it is missing. The errors wire.ErrNotFound and wire.ErrChecksum mean
	// that the record was removed, or that no node has an intact copy.
	Restore(ctx context.Context, id wire.ID, damaged bool) error
}

// Records gives the Raft layer exclusive write access to the engine of a replicated group. Errors
// match wire.ErrChecksum for damage, wire.ErrIO for a read error, and wire.ErrNoSpace for a full
// disk. A bad sector is both damage and a read error.
type Records interface {
	// Get returns the newest version of a record, which may not be durable yet. It returns the zero
	// Record if there is none, and reads the data only if withData is set.
	Get(ctx context.Context, id wire.ID, withData bool) (Record, error)
	// Put applies the change c to a record. If appendData is set and the record exists, c.Data is
	// appended to the record. Put returns once the change has its place in the engine's log,
	// without waiting for a sync. The returned function blocks until the change is durable.
	Put(ctx context.Context, id wire.ID, c engine.Change, appendData bool) (wait func(context.Context) error, err error)
	// Erase removes a record entirely, so that Get and Scan no longer return even a tombstone for
	// it. Erase does not wait for a sync; the removal becomes durable with the next one.
	Erase(ctx context.Context, id wire.ID) error
	// HasRoom reports whether the given number of bytes can be written without using the reserved
	// disk space.
	HasRoom(size int) bool
	// Err returns the error that has made the engine read-only, or nil.
	Err() error
	// Scan calls f, in order of ID, for the records and tombstones whose IDs are in the interval
	// [first, last]. It stops when f returns false.
	//
	// Scan may miss changes that are made during the call. If the engine has become read-only, Scan
	// may also miss earlier changes, and does not report that. Call Err afterwards to find out.
	Scan(ctx context.Context, first, last wire.ID, f func(id wire.ID, r Record, data func() ([]byte, error)) bool) error
}

// Record is a version of a record. Its Index is the Raft log index of the most recent change, or 0
// if the record was not written through Raft.
type Record struct {
	engine.Info
	Exists bool // false for a tombstone, which has wire.RecordUncommitted in its Flags
	Data   []byte
}
