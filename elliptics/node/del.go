package node

import (
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// del executes DEL: it removes the record with the header's ID, whether it is committed or not.
func del(r *request) wire.Status {
	if !r.hasAttr {
		return wire.ErrInvalid
	}
	if err := r.io.Decode(r.attr[:]); err != nil {
		return wire.ErrInvalid
	}
	if r.io.Flags&wire.IOCacheOnly != 0 {
		return wire.ErrNotSupported
	}
	commit, err := r.remove()
	if err != nil {
		return r.conn.node.statusOf(r, err)
	}
	return r.awaitDurable(commit)
}

func (r *request) remove() (*engine.Commit, error) {
	if r.isReadOnly() {
		return nil, wire.ErrReadOnly
	}
	return r.conn.node.remove(r.store, r.hdr.ID)
}

// remove deletes a record, which may also be uncommitted or an index table.
func (n *Node) remove(store *engine.DB, id wire.ID) (*engine.Commit, error) {
	return store.Update(n.ctx, engine.Key(id), func(old *engine.Snapshot) (*engine.Change, error) {
		if old == nil {
			return nil, wire.ErrNotFound
		}
		return &engine.Change{Delete: true}, nil
	})
}

// isReadOnly reports whether the backend or the node refuses changes.
func (r *request) isReadOnly() bool {
	return r.backend.readOnly.Load() || r.conn.node.readOnly.Load()
}

// awaitDurable unlocks the key and waits until the change is durable.
func (r *request) awaitDurable(commit *engine.Commit) wire.Status {
	r.unlock()
	n := r.conn.node
	return commitStatus(n.statusOf(r, commit.Wait(n.ctx)))
}

// commitStatus returns the status to report for a change that is already in the engine's log. It
// replaces ErrAgain by ErrIO, because ErrAgain tells the client that the request was not executed.
func commitStatus(s wire.Status) wire.Status {
	if s == wire.ErrAgain {
		return wire.ErrIO // the change may still take effect
	}
	return s
}
