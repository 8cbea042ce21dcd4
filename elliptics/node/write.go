package node

import (
	"crypto/sha512"
	"errors"
	"math"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// write executes WRITE atomically, in the mode that the I/O flags select. It replies when the
// change is durable.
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
		// Reject a request that has less data than it claims, or whose header and I/O attribute
		// have different IDs. With different IDs, dnet_ioserv would lock one record and check the
		// write's conditions against it, but change the other record.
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
	if s := r.awaitDurable(commit); s != wire.OK {
		return s
	}
	if io.Flags&wire.IOWriteNoFileInfo != 0 {
		return wire.OK
	}
	r.describe(engine.Info{Size: w.answer, Timestamp: io.Timestamp, Flags: w.change.Flags}, w.position)
	r.info.Checksum = sum
	r.send(packet{hdr: r.answer(), body: &r.info})
	return wire.OK
}

// change writes data as the I/O attribute specifies. When it returns, the write may not be durable
// yet, but no later write of the record can overtake it.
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
		if err := r.checkConditions(old, &known); err != nil {
			return nil, err
		}
		info := infoOf(old)
		var s wire.Status
		w, s = planWrite(info, io)
		if s == wire.OK && n.tooLong(info, &w.change) {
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
		w.change.Data = data
		if w.take < io.Size {
			w.change.Data = [][]byte{slices.Concat(data...)[:w.take]}
		}
		w.change.UseReserve = r.hdr.Flags&wire.FlagUseReserve != 0
		w.change.Reclaim = r.hdr.Flags&wire.FlagReclaim != 0
		w.change.Deferred = r.deferred
		return &w.change, nil
	}
	commit, err = r.store.Update(n.ctx, engine.Key(io.ID), update)
	for errors.Is(err, errChanged) {
		if err = r.readCurrent(&known); err == nil {
			commit, err = r.store.Update(n.ctx, engine.Key(io.ID), update)
		}
	}
	if err == nil && w.position == nil {
		w.position = commit.Position
	}
	return w, commit, err
}

// checkConditions checks the compare-and-swap and timestamp conditions of a write. The conditions
// are always met for a missing or uncommitted record.
func (r *request) checkConditions(old *engine.Snapshot, known *checksummed) error {
	n, io := r.conn.node, &r.io
	if io.Flags&(wire.IOCompareAndSwap|wire.IOCASTimestamp) == 0 || old == nil {
		return nil
	}
	info := old.Info()
	if info.Flags&wire.RecordUncommitted != 0 {
		return nil
	}
	if io.Flags&wire.IOCASTimestamp != 0 && info.Timestamp.Compare(io.Timestamp) > 0 {
		return wire.ErrConflict
	}
	if io.Flags&wire.IOCompareAndSwap != 0 {
		sum := known.sum
		switch {
		case info.Size > uint64(n.cfg.MaxRequest) && r.conn != n.own:
			return wire.ErrInvalid
		case info.Size == 0:
			sum = [64]byte{}
		case info.Size <= maxCompared:
			b := make([]byte, info.Size)
			if err := n.readAt(old, b, 0); err != nil {
				return r.unlessSalvageMatches(old, err)
			}
			sum = sha512.Sum512(b)
		case known.version != 0 && known.sum != io.Parent:
			// Refuse without hashing again, which would never end while appends keep arriving.
		case known.version != old.Version():
			return errChanged
		}
		if sum != io.Parent {
			return wire.ErrConflict
		}
	}
	return nil
}

// maxCompared is the size of the largest record that a compare-and-swap hashes while it holds the
// engine's lock for the key. That lock is striped, so holding it blocks other keys too. A larger
// record is hashed outside the lock, and is hashed again if it has changed in the meantime.
const maxCompared = 64 << 10

var errChanged = errors.New("the record has changed since it was read")

// checksummed holds the SHA-512 of one version of a record.
type checksummed struct {
	version uint64
	sum     [64]byte
}

// readCurrent hashes the version of the request's record that an update would see, and fills in
// result.
func (r *request) readCurrent(result *checksummed) error {
	snap, err := r.store.Newest(r.conn.ctx, engine.Key(r.hdr.ID))
	if errors.Is(err, engine.ErrNotFound) {
		return nil // removed concurrently
	}
	if err != nil {
		return err
	}
	defer snap.Close()
	result.version = snap.Version()
	result.sum, err = r.conn.checksum(snap)
	if err != nil {
		result.sum = r.io.Parent
		return r.unlessSalvageMatches(snap, err)
	}
	return nil
}

// unlessSalvageMatches returns readErr, unless the record is corrupt and a compare-and-swap expects
// exactly its corrupt bytes. As with dnet_ioserv, a client can thus replace a damaged record
// without losing a concurrent append.
func (r *request) unlessSalvageMatches(snap *engine.Snapshot, readErr error) error {
	if !errors.Is(readErr, engine.ErrCorrupt) {
		return readErr
	}
	hash, buffer := sha512.New(), make([]byte, maxCompared)
	for offset, size := uint64(0), snap.Info().Size; offset < size; offset += maxCompared {
		piece := buffer[:min(maxCompared, size-offset)]
		if r.conn.node.withDiskSlot(func() error { return snap.Read(piece, int64(offset), true) }) != nil {
			return readErr
		}
		hash.Write(piece)
	}
	if [64]byte(hash.Sum(nil)) != r.io.Parent {
		return readErr
	}
	return nil
}

// tooLong reports whether a change grows a record beyond Config.MaxRecord.
func (n *Node) tooLong(old *engine.Info, c *engine.Change) bool {
	is, was := max(c.Size, c.Reserved), uint64(0)
	if old != nil {
		was = max(old.Size, old.Reserved)
	}
	return is > was && is > uint64(n.cfg.MaxRecord)
}

// writtenChecksum returns the SHA-512 of the entire record after the write. It returns zeros if the
// request does not ask for a checksum, or if the record is uncommitted or empty.
//
// dnet_ioserv does not always hash the entire record. For some kinds of writes, it hashes as little
// as the written range.
func (r *request) writtenChecksum(w *writePlan, data []byte) (sum [64]byte, s wire.Status) {
	n := r.conn.node
	switch {
	case r.hdr.Flags&wire.FlagChecksum == 0, w.change.Flags&wire.RecordUncommitted != 0:
		return sum, wire.OK
	case !w.nothing && w.change.Offset == 0 && w.change.Size == w.take && w.take > 0:
		return sha512.Sum512(data[:w.take]), wire.OK
	}
	snap, err := r.store.Get(r.conn.ctx, engine.Key(r.hdr.ID))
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
	change  engine.Change // the change for the engine; its data is filled in later
	take    uint64        // how many bytes of the request's data are stored
	nothing bool          // the write has no effect
	answer  uint64        // the record size to report in the reply

	position func() (file string, offset uint64) // location of the record after the write
}

// planWrite computes the effect of a write on the record old, which is nil if the record is
// missing. It implements all I/O flags except the compare-and-swap and timestamp conditions, which
// checkConditions handles.
//
// An uncommitted record is one that has been prepared and is still being written. Its Size is the
// end of the data so far, and its Reserved is the limit for further writes. A range that is not
// written keeps the bytes of the previous version, or reads as zeros if that version was shorter.
//
// After the commit, the record keeps its reserved space until it outgrows that space.
func planWrite(old *engine.Info, io *wire.IOAttr) (w writePlan, s wire.Status) {
	end := io.Offset + io.Size
	if end < io.Offset || end > math.MaxInt64 || io.Num > math.MaxInt64 {
		return w, wire.ErrInvalid
	}
	uncommitted := old != nil && old.Flags&wire.RecordUncommitted != 0
	committed := old != nil && !uncommitted
	var room uint64 // the record's current capacity
	if old != nil {
		room = max(old.Size, old.Reserved)
	}
	w = writePlan{
		change: engine.Change{
			Offset:    io.Offset,
			Size:      end,
			Timestamp: io.Timestamp,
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
		// A prepare never reserves less space than the record already has.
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
			// Refuse a commit beyond the reserved size. dnet_ioserv accepts a little more than was
			// reserved, but cannot read the record afterwards.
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

// reservation returns the space that stays reserved for a record after a write. A record keeps its
// current capacity (room) as long as its new size fits. A record that outgrows the capacity loses
// its reservation, as in dnet_ioserv, which has to move such a record.
func reservation(room, size uint64) uint64 {
	if size > room {
		return 0
	}
	return room
}

// infoOf returns the attributes of old, or nil for a missing record.
func infoOf(old *engine.Snapshot) *engine.Info {
	if old == nil {
		return nil
	}
	info := old.Info()
	return &info
}
