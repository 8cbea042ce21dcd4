package groups

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// This file handles the requests to an unbalanced group. In such a group, the newest version of a
// record may be on any node, and other nodes may have older versions. The entries of a journal may
// be spread over several nodes.

// ownerOnly reports whether requests need to go only to the owner of a key, because no other node
// of the group can have data for that key.
func (v *view) ownerOnly() bool {
	hasOneNode := len(v.backends) == 1 && len(v.missingIDs) == 0 && !v.nodesUnknown
	return v.balanced || len(v.backends) == 0 || hasOneNode
}

// owner returns a session for the node that owns a key in this view. The session names that node's
// backend explicitly. Otherwise the server could forward the request by its own, newer routes, to a
// node that has just joined and has no records yet.
func (v *view) owner(sess *elliptics.Session, id wire.ID) *elliptics.Session {
	if ref, ok := v.routes.Owner(id); ok {
		return sess.WithBackend(ref)
	}
	return sess
}

// writers returns the nodes to write a record to. Normally that is only the record's owner. While
// other registries may still use the previous ring, the result is the previous owner followed by
// the current owner. A chunk is always written to a single node, because chunks are immutable and
// readers try every node.
func (v *view) writers(id wire.ID, chunk bool) (list []elliptics.BackendRef) {
	owner, ok := v.routes.Owner(id)
	if !ok {
		return nil
	}
	if previous, ok := ownerIn(v.previousRing, id); ok && previous != owner && !chunk {
		list = append(list, previous)
	}
	return append(list, owner)
}

// writeBoth writes a record to its owner on the previous ring, and then to its current owner. Both
// nodes must accept the write, so that registries with either ring see it.
//
// If the previous owner's disk is full, the write to the current owner is enough. The registries
// that still use the previous ring cannot make a competing write, because that disk is full for
// them too.
func writeBoth(ctx context.Context, sess *elliptics.Session, nodes []elliptics.BackendRef, id wire.ID, w elliptics.Write) error {
	previous, owner := sess.WithBackend(nodes[0]), sess.WithBackend(nodes[1])
	_, err := previous.Write(ctx, id, w)
	if err != nil && !errors.Is(err, wire.ErrNoSpace) {
		return err
	}
	written := err == nil
	if _, err = owner.Write(ctx, id, w); !written || w.IfChecksum == nil || !kv.IsConflict(err) {
		return err
	}
	// The previous owner accepted the compare-and-swap, but the current owner reported a conflict.
	// The current owner may already have the new data, if another registry has just copied it from
	// the previous owner. To test that, repeat the write, and expect the checksum of the new data.
	sum := sha512.Sum512(bytes.Join(w.Data, nil))
	w.IfChecksum = &sum
	if _, err = owner.Write(ctx, id, w); kv.IsConflict(err) {
		return errHalfWritten
	}
	return err
}

// errHalfWritten means that the previous owner of a key has accepted a write, but the current owner
// has refused it (see writeBoth). Readers may find the new version, so this error differs from
// wire.ErrConflict, which promises that nothing was written.
var errHalfWritten = errors.New("the record is being moved between two nodes, and only one accepted the write because of a concurrent write")

// ownerIn returns the backend that owns a key on a ring.
func ownerIn(ring []elliptics.Place, id wire.ID) (ref elliptics.BackendRef, ok bool) {
	if len(ring) == 0 {
		return ref, false
	}
	i, found := slices.BinarySearchFunc(ring, id, func(pl elliptics.Place, id wire.ID) int { return pl.ID.Compare(id) })
	if !found {
		i += len(ring) - 1
	}
	return ring[i%len(ring)].Backend, true
}

// order returns the nodes of a group, with the owner of the key first.
func (v *view) order(id wire.ID) []elliptics.BackendRef {
	list := slices.Clone(v.backends)
	if owner, ok := v.routes.Owner(id); ok {
		if i := slices.Index(list, owner); i > 0 {
			list[0], list[i] = list[i], list[0]
		}
	}
	return list
}

// retryOnDisconnect calls do, which sends requests to several nodes. If a node disconnects in the
// meantime, retryOnDisconnect calls do again with a view that lacks that node.
func (p *placement) retryOnDisconnect(ctx context.Context, v *view, do func(v *view) error) error {
	for {
		err := do(v)
		if errors.Is(err, errOwnerMissing) || !isDisconnect(err) {
			return err
		}
		next, changed := p.awaitChange(ctx, v)
		if !changed || len(next.backends) >= len(v.backends) {
			return err
		}
		v = next
	}
}

// isDisconnect reports whether an error may mean that a node has disconnected or is stopping. A
// stopping node replies that it is busy.
func isDisconnect(err error) bool {
	return errors.Is(err, elliptics.ErrConnectionReset) || errors.Is(err, elliptics.ErrNoRoute) || errors.Is(err, elliptics.ErrAgain)
}

// disconnectTimeout bounds the wait until a stopping node has disconnected. Such a node completes
// its pending requests before it disconnects.
const disconnectTimeout = time.Second

func (p *placement) awaitChange(ctx context.Context, v *view) (next *view, changed bool) {
	wait, cancel := context.WithTimeout(ctx, p.disconnectTimeout)
	defer cancel()
	for {
		next, err := p.view(ctx) // The requests for a new view have their own timeouts.
		if err == nil && !slices.Equal(next.backends, v.backends) {
			return next, true
		}
		if sleep.For(wait, time.Millisecond) != nil {
			return nil, false
		}
	}
}

// readUnbalanced implements Read for a group that is not balanced.
func (p *placement) readUnbalanced(ctx context.Context, v *view, key string, offset, size uint64) (val kv.Value, err error) {
	err = p.retryOnDisconnect(ctx, v, func(v *view) error {
		val, err = p.readOnce(ctx, v, key, offset, size)
		return err
	})
	return val, err
}

func (p *placement) readOnce(ctx context.Context, v *view, key string, offset, size uint64) (kv.Value, error) {
	id := p.session.Key(key)
	if format.IsChunk(key) {
		return p.readAny(ctx, v, id, offset, size)
	}
	if offset > 0 {
		// This read has an offset but is not for a chunk, so the caller wants to continue reading a
		// journal. The offset has no meaning in the union of several nodes' journals, so refuse the
		// read.
		return kv.Value{}, &elliptics.Error{Op: "read", Group: p.group, Key: id, Err: kv.ErrPastEnd}
	}
	return p.readNewest(ctx, v, id, offset, size)
}

// readAny reads an immutable record from the first node that has it. It tries the owner again at
// the end, because the record may have been moved there in the meantime.
func (p *placement) readAny(ctx context.Context, v *view, id wire.ID, offset, size uint64) (kv.Value, error) {
	var failed error
	order := v.order(id)
	for _, ref := range append(order, order[:min(1, len(order))]...) {
		val, err := value(p.session.WithBackend(ref).Read(ctx, id, offset, size))
		if err == nil {
			return val, nil
		}
		if failed == nil && !errors.Is(err, wire.ErrNotFound) {
			failed = err
		}
	}
	switch {
	case failed != nil:
		return kv.Value{}, failed
	case len(v.missing) > 0: // Another registry may have diverted the chunk to any node.
		return kv.Value{}, &elliptics.Error{Op: "read", Group: p.group, Remote: v.missing[0], Key: id, Err: errOwnerMissing}
	}
	return kv.Value{}, p.notFound(id)
}

// mayBeDiverted reports whether the other nodes must be asked after the owner of a key has answered
// a read with err. Another registry may have diverted a chunk since v was built.
func (v *view) mayBeDiverted(key string, err error) bool {
	return len(v.backends) > 1 && format.IsChunk(key) && kv.IsNotFound(err)
}

// nodeRecord is the result of reading a key from one node.
type nodeRecord struct {
	ref elliptics.BackendRef
	rec *elliptics.Record // nil if there is none
	err error
}

// readAll reads a record from every node, and returns the results with the owner's first. It fails
// if any node does not reply, because that node may have the newest version.
//
// The owner is read after the other nodes. In the opposite order, a record that moves to the owner
// between the two reads would be found on neither node.
func (p *placement) readAll(ctx context.Context, v *view, id wire.ID, offset, size uint64) ([]nodeRecord, error) {
	list := make([]nodeRecord, len(v.backends))
	read := func(i int, ref elliptics.BackendRef) {
		rec, err := p.session.WithBackend(ref).Read(ctx, id, offset, size)
		switch {
		case err == nil && rec.TotalSize == 0:
			rec.Release()
			rec = nil
		case errors.Is(err, wire.ErrNotFound):
			err = nil
		}
		list[i] = nodeRecord{ref, rec, err}
	}
	order := v.order(id)
	var others sync.WaitGroup
	for i, ref := range order {
		if i > 0 {
			others.Go(func() { read(i, ref) })
		}
	}
	others.Wait()
	if len(order) > 0 {
		read(0, order[0])
	}
	for _, h := range list {
		if h.err != nil {
			release(list)
			return nil, h.err
		}
	}
	return list, nil
}

func release(list []nodeRecord) {
	for _, h := range list {
		if h.rec != nil {
			h.rec.Release()
		}
	}
}

// compare orders versions of a record by age, oldest first.
func compare(a, b *elliptics.Record) int {
	return format.CompareVersions(a.UserFlags, kv.TimestampOf(a.Timestamp), a.Data, kv.TimestampOf(b.Timestamp), b.Data)
}

// newest returns the index of the newest version, or -1 if there is none. Versions with the same
// timestamp are ordered by their bytes, so that the choice agrees with quorum.Copy.Newer.
func newest(list []nodeRecord) int {
	best := -1
	for i, h := range list {
		if h.rec == nil {
			continue
		}
		if best >= 0 {
			if compare(h.rec, list[best].rec) <= 0 {
				continue
			}
		}
		best = i
	}
	return best
}

// readNewest returns the newest version of a record on any node. For a journal, it returns the
// union of the entries on all nodes.
func (p *placement) readNewest(ctx context.Context, v *view, id wire.ID, offset, size uint64) (kv.Value, error) {
	if err := p.checkReachable(v, id); err != nil {
		return kv.Value{}, err
	}
	list, err := p.readAll(ctx, v, id, offset, size)
	if err != nil {
		return kv.Value{}, err
	}
	best := newest(list)
	if best < 0 {
		return kv.Value{}, p.notFound(id)
	}
	rec := list[best].rec
	list[best].rec = nil
	release(list)
	if !format.IsLog(rec.UserFlags) || offset > 0 {
		return kv.NewValue(rec.Data, rec.TotalSize, rec.Release), nil
	}
	flags := rec.UserFlags
	rec.Release()
	var copies [][]byte
	// Read from the owner last, so that entries that are being moved to the owner are not missed.
	for _, h := range slices.Backward(list) {
		log, _, err := readJournal(ctx, p.session.WithBackend(h.ref), id)
		if err != nil {
			return kv.Value{}, err
		}
		copies = append(copies, log)
	}
	union := format.Union(flags, copies...)
	return kv.NewValue(union, uint64(len(union)), nil), nil
}

// journalWindow is the number of bytes of a journal to read per request.
const journalWindow = 1 << 20

// readJournal reads a whole journal from one node. It returns nil if there is none.
func readJournal(ctx context.Context, at *elliptics.Session, id wire.ID) (log []byte, ts elliptics.Time, err error) {
	for {
		rec, err := at.Read(ctx, id, uint64(len(log)), journalWindow)
		switch {
		case errors.Is(err, wire.ErrNotFound) && len(log) == 0:
			return nil, ts, nil
		case errors.Is(err, wire.ErrTooBig):
			return log, ts, nil
		case err != nil:
			return nil, ts, err
		}
		log, ts = append(log, rec.Data...), rec.Timestamp
		size := rec.TotalSize
		rec.Release()
		if uint64(len(log)) >= size {
			return log, ts, nil
		}
	}
}

// copyNewestTo prepares a conditional write: it copies the newest version of a record to the node
// that will check the condition. bySum is true if the condition is the record's checksum. In that
// case, copyNewestTo fails if a missing node may have the newest version.
//
// A journal is never copied. If some of its entries are on a node other than the owner,
// copyNewestTo fails with wire.ErrConflict. The caller has based its condition on the union of all
// nodes' entries, and the owner cannot check that condition against its own partial copy.
func (p *placement) copyNewestTo(ctx context.Context, v *view, id wire.ID, to elliptics.BackendRef, bySum bool) error {
	if err := p.checkReachable(v, id); bySum && err != nil {
		return err
	}
	list, err := p.readAll(ctx, v, id, 0, kv.MaxRecord)
	if err != nil {
		return err
	}
	defer release(list)
	best := newest(list)
	if best < 0 {
		return nil
	}
	if list[best].ref == to && !format.IsLog(list[best].rec.UserFlags) {
		return nil
	}
	if format.IsLog(list[best].rec.UserFlags) {
		for _, h := range list[1:] {
			if h.rec != nil {
				return &elliptics.Error{Op: "write", Group: p.group, Key: id, Err: wire.ErrConflict}
			}
		}
		return nil
	}
	rec := list[best].rec
	if uint64(len(rec.Data)) != rec.TotalSize {
		return fmt.Errorf("%w: a record of %d bytes is too large to copy in one request", wire.ErrTooBig, rec.TotalSize)
	}
	_, err = p.session.WithBackend(to).Write(ctx, id, elliptics.Write{
		Data: [][]byte{rec.Data}, Timestamp: rec.Timestamp, UserFlags: rec.UserFlags, Flags: wire.IOCASTimestamp,
		UseReserve: kv.UsesReserve(ctx),
		Reclaim:    kv.Reclaims(ctx),
	})
	if errors.Is(err, wire.ErrConflict) {
		return nil // a newer version was written in the meantime
	}
	return err
}
