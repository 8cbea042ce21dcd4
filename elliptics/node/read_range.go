package node

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// rangeOnlyCounts is the I/O flag that makes READ_RANGE return only the number of records. The
// protocol reuses the bit of wire.IOPlainWrite for it.
const rangeOnlyCounts = wire.IOPlainWrite

// readRange executes READ_RANGE. It sends the records in a key range, one packet each, and then
// their count in a packet without data. The fields of the I/O attribute are:
//
//   - ID and Parent: the first and the last key
//   - Start: the number of records to skip
//   - Num: the maximum number of records to send, or 0 for all
//   - Offset: where to start reading each record; shorter records are skipped
//
// Records are always sent in key order, which dnet_ioserv does only with the flag SORT. A corrupted
// record ends the reply. The request counts toward the limit on iterators.
func readRange(r *request) wire.Status {
	if !r.hasAttr {
		return wire.ErrInvalid
	}
	if err := r.io.Decode(r.attr[:]); err != nil {
		return wire.ErrInvalid
	}
	it := r.backend.iterators.begin(r.conn)
	if it == nil {
		return wire.ErrAgain
	}
	defer it.end()
	g := rangeRead{request: r, ask: r.io}
	if rg := (wire.IDRange{First: g.ask.ID, Last: wire.ID(g.ask.Parent)}); rg.First.Compare(rg.Last) <= 0 {
		if err := eachRecord(it.ctx, r.store, rg, it.wait, g.record); err != nil {
			return r.conn.node.statusOf(r, err)
		}
	}
	if g.found > 0 {
		r.io = g.ask
		r.io.Num = g.found - min(g.found, g.ask.Start)
		r.io.Offset = 0
		r.io.Size = 0
		r.sendMore(packet{hdr: r.answer(), body: &r.io})
	}
	return wire.OK
}

// rangeRead is the state of one READ_RANGE.
type rangeRead struct {
	*request
	ask         wire.IOAttr
	found, sent uint64
}

func (g *rangeRead) record(key engine.Key, snap *engine.Snapshot) error {
	if !g.acquireSlot() {
		return context.Canceled
	}
	defer g.releaseSlot()
	info := snap.Info()
	if info.Flags&wire.RecordUncommitted != 0 || g.ask.Offset > info.Size {
		return nil
	}
	g.found++
	if g.found <= g.ask.Start || g.ask.Flags&rangeOnlyCounts != 0 || g.ask.Num > 0 && g.sent >= g.ask.Num {
		return nil
	}
	g.sent++
	p, info, err := g.recordData(key, snap, g.ask.Offset)
	if errors.Is(err, engine.ErrNotFound) || err == nil && info.Size < g.ask.Offset {
		p.free()
		return nil // removed or truncated concurrently
	}
	if err != nil {
		return err
	}
	g.io = wire.IOAttr{
		Parent: g.ask.Parent, ID: wire.ID(key), Timestamp: info.Timestamp, UserFlags: info.UserFlags,
		TotalSize: info.Size, RecordFlags: info.Flags, Offset: g.ask.Offset, Size: info.Size - g.ask.Offset,
	}
	p.hdr, p.body = g.answer(), &g.io
	p.hdr.ID = wire.ID(key)
	if !g.sendMore(p) {
		return context.Canceled
	}
	return nil
}
