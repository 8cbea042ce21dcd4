package node

import (
	"crypto/sha512"
	"errors"
	"math"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// write changes a record in one of the ways that the io flags name, all or
// nothing. The answer goes out when the change is on stable storage.
func write(r *request) wire.Status {
	if !r.hasAttr {
		return wire.ErrInvalid
	}
	if err := r.io.Decode(r.attr[:]); err != nil {
		return wire.ErrInvalid
	}
	io := &r.io
	data := r.payload()
	if io.Size > uint64(len(data)) || io.ID != r.hdr.ID {
		// A real server locks and compares one record and changes the other.
		return wire.ErrInvalid
	}
	data = data[:io.Size]
	w, commit, err := r.change([][]byte{data})
	if err != nil {
		return r.conn.node.statusOf(r, err)
	}
	sum, s := r.writtenChecksum(&w, data)
	if s != wire.OK {
		return s
	}
	if s := r.settle(commit); s != wire.OK {
		return s
	}
	if io.Flags&wire.IOWriteNoFileInfo != 0 {
		return wire.OK
	}
	r.describe(engine.Info{Size: w.answer, Timestamp: engine.Time(io.Timestamp), Flags: w.change.Flags}, w.position)
	r.info.Checksum = sum
	r.send(packet{hdr: r.answer(), body: &r.info})
	return wire.OK
}

// change writes data, io.Size bytes, as the io attribute says. After it, the change
// precedes all later ones of the record.
func (r *request) change(data [][]byte) (w writePlan, commit *engine.Commit, err error) {
	n, io := r.conn.node, &r.io
	switch {
	case r.isReadOnly():
		return w, nil, wire.ErrReadOnly
	case io.Flags&wire.IOCacheOnly != 0:
		return w, nil, wire.ErrNotSupported
	case io.Size > uint64(n.cfg.MaxRequest):
		return w, nil, wire.ErrInvalid
	}
	var known checksummed
	update := func(old *engine.Snapshot) (*engine.Change, error) {
		if err := n.permitted(io, old, &known); err != nil {
			return nil, err
		}
		info := infoOf(old)
		var s wire.Status
		if w, s = planWrite(info, io); s == wire.OK && n.tooLong(info, &w.change) {
			s = wire.ErrInvalid
		}
		if s != wire.OK {
			return nil, s
		}
		if w.nothing {
			w.change.Flags = info.Flags
			file, offset := old.Position()
			w.position = func() (string, uint64) { return file, offset }
			return nil, nil
		}
		if w.change.Data = data; w.take < io.Size {
			w.change.Data = [][]byte{slices.Concat(data...)[:w.take]}
		}
		w.change.UseReserve = r.hdr.Flags&wire.FlagUseReserve != 0
		w.change.Reclaim = r.hdr.Flags&wire.FlagReclaim != 0
		return &w.change, nil
	}
	commit, err = r.store.Update(n.life, engine.Key(io.ID), update)
	for errors.Is(err, errChanged) {
		if err = r.readCurrent(&known); err == nil {
			commit, err = r.store.Update(n.life, engine.Key(io.ID), update)
		}
	}
	if err == nil && w.position == nil {
		w.position = commit.Position
	}
	return w, commit, err
}

// permitted checks the conditions of a write. A missing or
// uncommitted record is always accepted.
func (n *Node) permitted(io *wire.IOAttr, old *engine.Snapshot, known *checksummed) error {
	if io.Flags&(wire.IOCompareAndSwap|wire.IOCASTimestamp) == 0 || old == nil {
		return nil
	}
	info := old.Info()
	if info.Flags&wire.RecordUncommitted != 0 {
		return nil
	}
	if io.Flags&wire.IOCASTimestamp != 0 && wire.Time(info.Timestamp).Compare(io.Timestamp) > 0 {
		return wire.ErrConflict
	}
	if io.Flags&wire.IOCompareAndSwap != 0 {
		sum := known.sum
		switch {
		case info.Size > uint64(n.cfg.MaxRequest):
			return wire.ErrInvalid
		case info.Size == 0:
			sum = [64]byte{}
		case info.Size <= maxCompared:
			b := make([]byte, info.Size)
			if err := n.readAt(old, b, 0); err != nil {
				return err
			}
			sum = sha512.Sum512(b)
		case known.version != old.Version():
			return errChanged
		}
		if sum != io.Parent {
			return wire.ErrConflict
		}
	}
	return nil
}

// maxCompared is the length up to which a compare-and-swap reads the record
// while changes of other records may wait for it. A longer one is read before,
// and once more if it has changed since.
const maxCompared = 64 << 10

var errChanged = errors.New("the record has changed since it was read")

// checksummed is the state of a record when it was read.
type checksummed struct {
	version uint64
	sum     [64]byte
}

// readCurrent reads the record that a request wants to replace.
func (r *request) readCurrent(known *checksummed) error {
	snap, err := r.store.Get(r.conn.alive, engine.Key(r.hdr.ID))
	if errors.Is(err, engine.ErrNotFound) {
		return nil // removed since
	}
	if err != nil {
		return err
	}
	defer snap.Close()
	known.version = snap.Version()
	known.sum, err = r.conn.checksum(snap)
	return err
}

// tooLong reports whether a change makes a record longer than records may be.
func (n *Node) tooLong(old *engine.Info, c *engine.Change) bool {
	is, was := max(c.Size, c.Reserved), uint64(0)
	if old != nil {
		was = max(old.Size, old.Reserved)
	}
	return is > was && is > uint64(n.cfg.MaxRecord)
}

// writtenChecksum returns the SHA-512 of the record after the write, if the
// header asked for it. (The real server hashes the written range, or beyond it,
// depending on the kind of write.) For an uncommitted record it is zero.
func (r *request) writtenChecksum(w *writePlan, data []byte) (sum [64]byte, s wire.Status) {
	n := r.conn.node
	switch {
	case r.hdr.Flags&wire.FlagChecksum == 0, w.change.Flags&wire.RecordUncommitted != 0:
		return sum, wire.OK
	case !w.nothing && w.change.Offset == 0 && w.change.Size == w.take && w.take > 0:
		return sha512.Sum512(data[:w.take]), wire.OK
	}
	snap, err := r.store.Get(r.conn.alive, engine.Key(r.hdr.ID))
	if err != nil {
		return sum, n.statusOf(r, err)
	}
	defer snap.Close()
	r.unlock()
	sum, err = r.conn.checksum(snap)
	return sum, n.statusOf(r, err)
}

// writePlan is the effect of a WRITE on a record.
type writePlan struct {
	change  engine.Change // without the data
	take    uint64        // bytes of the data that are kept
	nothing bool          // nothing changes
	answer  uint64        // the size in the answer

	position func() (file string, offset uint64) // of the record afterwards
}

// planWrite decides what a write does to old, nil for a missing record. All
// rules of the io flags are here, except those of conditional writes.
//
// In a record that is not committed yet, Info.Size is how far it was written,
// and Info.Reserved how far it may be. Elsewhere it keeps the bytes of the
// version before, and zeros behind those. A committed record keeps its
// reservation until it outgrows it.
func planWrite(old *engine.Info, io *wire.IOAttr) (w writePlan, s wire.Status) {
	end := io.Offset + io.Size
	if end < io.Offset || end > math.MaxInt64 || io.Num > math.MaxInt64 {
		return w, wire.ErrInvalid
	}
	uncommitted := old != nil && old.Flags&wire.RecordUncommitted != 0
	committed := old != nil && !uncommitted
	var room uint64 // that the record has
	if old != nil {
		room = max(old.Size, old.Reserved)
	}
	w = writePlan{
		change: engine.Change{
			Offset:    io.Offset,
			Size:      end,
			Timestamp: engine.Time(io.Timestamp),
			UserFlags: io.UserFlags,
			Flags:     wire.RecordExtHeader | wire.RecordChunkedCsum,
		},
		take:   io.Size,
		answer: end,
	}
	c := &w.change
	if io.Flags&wire.IONoChecksum != 0 {
		c.Flags |= wire.RecordNoChecksum
	}
	plain := io.Flags&wire.IOPlainWrite != 0
	prepare := io.Flags&wire.IOPrepare != 0
	commit := io.Flags&wire.IOCommit != 0

	switch {
	case prepare && (plain || io.Size == 0):
		// A record that has more room than is asked for keeps it.
		c.Reserved = max(io.Num, room)
		if end > c.Reserved {
			return w, wire.ErrTooBig
		}
		if commit {
			return w, wire.OK
		}
		c.Flags |= wire.RecordUncommitted
		w.answer = 0
		if old != nil {
			c.Size = max(end, old.Size)
		}
		if committed {
			w.answer = old.Size
		}
	case plain:
		switch {
		case old == nil:
			return w, wire.ErrNotFound
		case io.Size > 0 && end > room:
			return w, wire.ErrTooBig
		case committed:
			return w, wire.ErrPermission
		case commit && io.Num > old.Reserved:
			// The real server accepts a little more than was reserved, and
			// cannot read the record afterwards.
			return w, wire.ErrRange
		case commit:
			c.Size, c.Reserved = io.Num, old.Reserved
			w.take = min(io.Size, c.Size-min(io.Offset, c.Size))
			w.answer = io.Num
		case io.Size == 0:
			w.nothing, w.answer = true, 0
		default:
			c.Flags = old.Flags
			c.Size = max(end, old.Size)
			c.Reserved = old.Reserved
			w.answer = 0
		}
	case io.Size == 0 && commit:
		switch {
		case old == nil:
			return w, wire.ErrNotFound
		case committed:
			return w, wire.ErrPermission
		}
		w.nothing, w.answer = true, 0
	case io.Size == 0:
		if !committed {
			return w, wire.ErrNotFound
		}
		w.nothing, w.answer = true, old.Size
	case io.Flags&wire.IOAppend != 0:
		if committed {
			c.Offset += old.Size
			c.Size = c.Offset + io.Size
			if c.Offset < old.Size || c.Size > math.MaxInt64 {
				return w, wire.ErrInvalid
			}
			c.Flags |= wire.RecordAppended
			w.answer = io.Size
		}
		c.Reserved = reservation(room, c.Size)
	case prepare:
		c.Reserved = max(io.Num, end, room)
	default:
		c.Reserved = reservation(room, c.Size)
	}
	return w, wire.OK
}

// reservation returns the room of a record that is written in place; 0 for one that is
// written anew because it has outgrown its room.
func reservation(room, size uint64) uint64 {
	if size > room {
		return 0
	}
	return room
}

// infoOf returns what a change needs to know of a record; nil for a missing one.
func infoOf(old *engine.Snapshot) *engine.Info {
	if old == nil {
		return nil
	}
	info := old.Info()
	return &info
}
