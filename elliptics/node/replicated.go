package node

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// link is an unexported alias of nodelink.Link, so that Node can embed that type without getting an
// exported field.
type link = nodelink.Link

// linkedNode implements nodelink.Node.
type linkedNode struct{ *Node }

func (n linkedNode) Revision(group uint32, id wire.ID) uint64 {
	r, err := n.begin(wire.Header{Group: group, ID: id})
	if err != nil {
		return 0
	}
	defer r.recycle()
	return r.store.Revision(engine.Key(id))
}

func (n linkedNode) Writes() *loop.Signal { return &n.writes }

func (n linkedNode) Unlinked() []string { return n.files((*engine.DB).Unlinked) }

func (n linkedNode) DamagedFiles() []string { return n.files((*engine.DB).DamagedFiles) }

func (n linkedNode) DeadMounts() (count int) {
	for _, b := range n.backends {
		if store := b.acquire(); store != nil {
			if store.HasDeadMount() {
				count++
			}
			b.release()
		}
	}
	return count
}

func (n linkedNode) OnCorrupt(f func(wire.ID)) { n.onCorrupt.Store(&f) }

func (n *Node) reportCorrupt(key engine.Key) {
	if report := n.onCorrupt.Load(); report != nil {
		(*report)(wire.ID(key))
	}
}

func (n linkedNode) files(of func(*engine.DB) []string) (paths []string) {
	for _, b := range n.backends {
		if store := b.acquire(); store != nil {
			paths = append(paths, of(store)...)
			b.release()
		}
	}
	return paths
}

func (n linkedNode) LastLoss() time.Time { return n.latest((*engine.DB).LastLoss) }

func (n linkedNode) LastHole() time.Time { return n.latest((*engine.DB).LastHole) }

func (n linkedNode) latest(of func(*engine.DB) time.Time) (last time.Time) {
	for _, b := range n.backends {
		if store := b.acquire(); store != nil {
			if of(store).After(last) {
				last = of(store)
			}
			b.release()
		}
	}
	return last
}

func (n linkedNode) FoundIndexDamage() (found bool) {
	for _, b := range n.backends {
		if store := b.acquire(); store != nil {
			found = found || store.HasDamagedIndex()
			b.release()
		}
		found = found || b.wasDamaged.Load()
	}
	return found
}

func (n linkedNode) SetReadOnly(readOnly bool) { n.readOnly.Store(readOnly) }

func (n linkedNode) SetClassifier(c engine.Classifier) { n.classifier.Store(&c) }

// records implements nodelink.Records for a replicated group.
type records struct {
	node    *Node
	backend *backend
}

func (n linkedNode) Replicate(group uint32, r nodelink.Replicator) (nodelink.Records, error) {
	if !n.hasOneLog(group) {
		return nil, fmt.Errorf("node: group %d cannot be replicated, because it does not have exactly one backend", group)
	}
	for _, b := range n.backends {
		if b.group == group && b.replicator.CompareAndSwap(nil, &r) {
			return &records{node: n.Node, backend: b}, nil
		}
	}
	return nil, fmt.Errorf("node: group %d is replicated already", group)
}

func (r *records) Get(ctx context.Context, id wire.ID, data bool) (s nodelink.Record, err error) {
	err = r.use(func(store *engine.DB) error {
		snap, err := store.Newest(ctx, engine.Key(id))
		if errors.Is(err, engine.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		defer snap.Close()
		s, err = recordOf(snap, data)
		return err
	})
	return s, err
}

func recordOf(snap *engine.Snapshot, withData bool) (rec nodelink.Record, err error) {
	rec.Info = snap.Info()
	rec.Exists = rec.Flags&wire.RecordUncommitted == 0
	if withData && rec.Exists {
		rec.Data = make([]byte, rec.Size)
		err = snap.ReadAt(rec.Data, 0)
	}
	return rec, err
}

func (r *records) Put(ctx context.Context, id wire.ID, c engine.Change, appendData bool) (wait func(context.Context) error, err error) {
	// Count the write as an in-process request, which throttles this node's external clients. A
	// push then has priority over those clients even if another member has received it.
	r.node.ownRequest.Store(clock())
	err = r.use(func(store *engine.DB) error {
		if r.backend.readOnly.Load() || r.node.readOnly.Load() {
			return wire.ErrReadOnly
		}
		commit, err := store.Update(ctx, engine.Key(id), func(old *engine.Snapshot) (*engine.Change, error) {
			c := c // Copy the change, because Update may call this function again.
			if appendData && old != nil && old.Info().Flags&wire.RecordUncommitted == 0 {
				c.Offset = old.Info().Size
				c.Size += c.Offset
				c.Flags |= wire.RecordAppended
			}
			return &c, nil
		})
		if err == nil {
			wait = commit.Wait
		}
		return err
	})
	return wait, err
}

func (r *records) HasRoom(size int) (has bool) {
	err := r.use(func(store *engine.DB) error {
		has = store.HasRoom(int64(size))
		return nil
	})
	return has && err == nil
}

func (r *records) Err() error {
	return r.use(func(store *engine.DB) error { return store.Stats().ReadOnly })
}

func (r *records) Erase(ctx context.Context, id wire.ID) error {
	_, err := r.Put(ctx, id, engine.Change{Delete: true, Lazy: true}, false)
	return err
}

func (r *records) Scan(ctx context.Context, first, last wire.ID, f func(id wire.ID, s nodelink.Record, data func() ([]byte, error)) bool) error {
	errEnd := errors.New("the scan was stopped")
	err := r.use(func(store *engine.DB) error {
		return store.Iterate(ctx, engine.Key(first), engine.Key(last), func(key engine.Key, snap *engine.Snapshot) error {
			s, _ := recordOf(snap, false)
			data := func() ([]byte, error) {
				s, err := recordOf(snap, true)
				return s.Data, withStatus(err)
			}
			if !f(wire.ID(key), s, data) {
				return errEnd
			}
			return nil
		})
	})
	if errors.Is(err, errEnd) {
		return nil
	}
	return err
}

// use calls f with the open store.
func (r *records) use(f func(*engine.DB) error) error {
	store := r.backend.acquire()
	if store == nil {
		return wire.ErrAgain
	}
	defer r.backend.release()
	return withStatus(f(store))
}

// withStatus wraps an engine error for corruption, a full disk, or an I/O failure with the matching
// wire.Status, because a Replicator must handle these cases. It returns other errors unchanged.
func withStatus(err error) error {
	switch {
	case errors.Is(err, engine.ErrCorrupt) && errors.Is(err, syscall.EIO):
		return fmt.Errorf("%w: %w: %w", wire.ErrChecksum, wire.ErrIO, err)
	case errors.Is(err, engine.ErrCorrupt):
		return fmt.Errorf("%w: %w", wire.ErrChecksum, err)
	case errors.Is(err, engine.ErrNoSpace):
		return fmt.Errorf("%w: %w", wire.ErrNoSpace, err)
	case errors.Is(err, syscall.EIO) && !errors.Is(err, engine.ErrReadOnly):
		return fmt.Errorf("%w: %w", wire.ErrIO, err)
	}
	return err
}

// replicated handles a request for a group that is replicated across a cluster. It passes writes
// and deletions to the group's Replicator, rejects changes of secondary indexes, and waits at a
// read barrier before all other commands. The result done is false if the caller must still execute
// the command on the local store.
func (r *request) replicated() (s wire.Status, done bool) {
	if r.backend == nil {
		return wire.OK, false
	}
	by := r.backend.replicator.Load()
	if by == nil {
		return wire.OK, false
	}
	ctx := r.conn.ctx
	var err error
	switch r.hdr.Command {
	case wire.CmdWrite, wire.CmdDel:
		r.unlock() // the replicator orders writes itself
		if s := r.replicatedIO(); s != wire.OK {
			return s, true
		}
		if r.hdr.Command == wire.CmdDel {
			err = (*by).Remove(ctx, r.hdr.ID)
		} else {
			err = (*by).Write(ctx, r.hdr.Flags, r.io, r.payload()[:r.io.Size])
		}
		if err == nil && r.hdr.Command == wire.CmdWrite && r.io.Flags&wire.IOWriteNoFileInfo == 0 {
			r.describe(engine.Info{Size: r.io.Size, Timestamp: r.io.Timestamp}, func() (string, uint64) { return "", 0 })
			r.send(packet{hdr: r.answer(), body: &r.info})
		}
		return r.conn.node.statusOf(r, err), true
	case wire.CmdIndexesUpdate, wire.CmdIndexesInternal:
		return wire.ErrNotSupported, true
	default:
		err = (*by).ReadBarrier(ctx)
	}
	s = r.conn.node.statusOf(r, err)
	return s, s != wire.OK
}

// readReplicated is like readStored, for a replicated group. It always verifies checksums. It
// restores a corrupted record, or a missing chunk, from another member.
//
// It does not restore other missing records. After a read barrier, this member can lack only
// chunks, because only chunks bypass the Raft log. Asking for other records would be wasted work,
// and tools look for thousands that do not exist.
//
// The registry sets wire.IONoChecksum when it reads a chunk, so readReplicated takes that flag to
// mean that the record is a chunk.
func (r *request) readReplicated(by nodelink.Replicator, io *wire.IOAttr) (packet, wire.Status) {
	asked := *io
	io.Flags &^= wire.IONoChecksum
	p, s := r.readStored(io)
	damaged := s == wire.ErrChecksum || s == wire.ErrIO
	if !damaged && (s != wire.ErrNotFound || asked.Flags&wire.IONoChecksum == 0) {
		return p, s
	}
	r.unlock()
	err := by.Restore(r.conn.ctx, asked.ID, damaged)
	if s := r.conn.node.statusOf(r, err); s != wire.OK && s != wire.ErrNotFound && s != wire.ErrChecksum {
		return packet{}, s
	}
	*io = asked
	return r.readStored(io)
}

// replicatedIO decodes and validates the I/O attribute of a write or a deletion.
func (r *request) replicatedIO() wire.Status {
	const known = wire.IOAppend | wire.IONoChecksum | wire.IOCASTimestamp | wire.IOCompareAndSwap | wire.IOWriteNoFileInfo | emptyWrite
	switch {
	case !r.hasAttr, r.io.Decode(r.attr[:]) != nil, r.hdr.Command == wire.CmdWrite && (r.io.Size > uint64(len(r.payload())) || r.io.ID != r.hdr.ID):
		return wire.ErrInvalid
	case r.hdr.Command == wire.CmdWrite && (r.io.Flags&^known != 0 || r.io.Offset != 0):
		return wire.ErrNotSupported
	}
	return wire.OK
}

// emptyWrite is the combination of flags with which a client creates an empty record. An ordinary
// WRITE without data does not create a record.
const emptyWrite = wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite
