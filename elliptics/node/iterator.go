package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

const (
	// iteratorBatch is the number of records after which the engine's iterator is closed and
	// reopened. An open iterator pins resources of the engine, and a slow or paused client must not
	// hold them for the entire iteration.
	iteratorBatch = 4096
	// keepAliveInterval is the longest time between two packets of a running iterator, so that
	// clients do not time out.
	keepAliveInterval = time.Second
)

// iterate executes ITERATOR. A request that starts an iterator gets the matching records of a
// backend in key order, one packet each. Concurrent changes may or may not be included. A request
// can also pause, continue, or cancel an iterator that is already running.
//
// A corrupted record is sent with an error status and without data, whereas dnet_ioserv sends the
// corrupted bytes.
func iterate(r *request) wire.Status {
	var ask wire.IteratorRequest
	if err := ask.Decode(r.payload()); err != nil {
		return wire.ErrInvalid
	}
	if ask.Action != wire.IteratorStart {
		return r.backend.iterators.act(ask.Number, ask.Action)
	}
	const known = wire.IteratorData | wire.IteratorKeyRange | wire.IteratorTimeRange | wire.IteratorNoMeta
	if ask.Type != wire.IteratorNetwork || ask.Flags&^known != 0 {
		return wire.ErrNotSupported
	}
	ranges, ok := keyRanges(&ask)
	if !ok {
		return wire.ErrRange
	}
	it := r.backend.iterators.begin(r.conn)
	if it == nil {
		return wire.ErrAgain
	}
	defer it.end()
	w := walk{request: r, it: it, ask: &ask}
	defer w.keepAlive()()
	for _, rg := range ranges {
		if err := w.iterateRange(rg); err != nil {
			if s, ok := errors.AsType[wire.Status](err); ok {
				return s
			}
			return r.conn.node.statusOf(r, err)
		}
	}
	return wire.OK
}

// keyRanges returns the key ranges of a request, sorted and merged. It returns false if the request
// is invalid: it sets wire.IteratorKeyRange but lists no range, or a range of keys or times ends
// before it begins.
func keyRanges(ask *wire.IteratorRequest) ([]wire.IDRange, bool) {
	if ask.Flags&wire.IteratorTimeRange != 0 && ask.Begin.Compare(ask.End) > 0 {
		return nil, false
	}
	if ask.Flags&wire.IteratorKeyRange == 0 {
		all := wire.IDRange{}
		for i := range all.Last {
			all.Last[i] = 0xff
		}
		return []wire.IDRange{all}, true
	}
	if len(ask.Ranges) == 0 {
		return nil, false
	}
	ranges := slices.Clone(ask.Ranges)
	slices.SortFunc(ranges, func(a, b wire.IDRange) int { return a.First.Compare(b.First) })
	merged := ranges[:0]
	for _, rg := range ranges {
		if rg.First.Compare(rg.Last) > 0 {
			return nil, false
		}
		if n := len(merged); n > 0 && rg.First.Compare(merged[n-1].Last) <= 0 {
			if rg.Last.Compare(merged[n-1].Last) > 0 {
				merged[n-1].Last = rg.Last
			}
			continue
		}
		merged = append(merged, rg)
	}
	return merged, true
}

// walk is the state of one running iterator.
type walk struct {
	*request
	it           *iterator
	ask          *wire.IteratorRequest
	total        atomic.Uint64
	iterated     atomic.Uint64
	sentRecently atomic.Bool // something was sent since the last keep-alive
	batch        []byte      // encoded entries that are sent as one batch
}

// flushSize is the number of bytes at which an iterator sends its batch of encoded entries.
const flushSize = 32 << 10

var errBatchFull = errors.New("batch is full")

func (w *walk) iterateRange(rg wire.IDRange) error {
	next := func() error {
		if !w.sendBatch() {
			return context.Canceled
		}
		return w.it.wait()
	}
	err := eachRecord(w.it.ctx, w.store, rg, next, func(key engine.Key, snap *engine.Snapshot) error {
		if err := w.record(key, snap); err != nil {
			return err
		}
		if !w.it.paused() {
			return nil
		}
		return errBatchFull
	})
	w.sendBatch()
	return err
}

// gather adds an entry that has no data to the batch. Batching saves a system call per entry.
// gather returns false if the connection is broken.
func (w *walk) gather(a *wire.IteratorReply) bool {
	h, start := w.answer(), len(w.batch)
	w.batch = a.Append(append(w.batch, noHeader[:]...))
	h.Flags |= wire.FlagMore
	h.Size = uint64(len(w.batch) - start - wire.HeaderSize)
	h.Append(w.batch[:start]) // overwrite the placeholder header
	return len(w.batch) < flushSize || w.sendBatch()
}

// sendBatch sends the gathered entries.
func (w *walk) sendBatch() (sent bool) {
	if len(w.batch) == 0 {
		return true
	}
	w.withoutSlot(func() { sent = w.conn.out.putEncoded(w.batch) })
	w.batch = w.batch[:0]
	w.sentRecently.Store(true)
	return sent
}

// eachRecord calls f for each record in a range. It reads the records in batches, and f can end a
// batch early by returning errBatchFull.
//
// Before each batch, eachRecord calls next. It is safe for next to block, because no engine
// iterator is open between batches.
func eachRecord(ctx context.Context, store *engine.DB, rg wire.IDRange, next func() error, f func(engine.Key, *engine.Snapshot) error) error {
	for {
		if err := next(); err != nil {
			return err
		}
		batch := 0
		var last wire.ID
		err := store.Iterate(ctx, engine.Key(rg.First), engine.Key(rg.Last), func(key engine.Key, snap *engine.Snapshot) error {
			batch++
			last = wire.ID(key)
			if err := f(key, snap); err != nil {
				return err
			}
			if batch < iteratorBatch {
				return nil
			}
			return errBatchFull
		})
		if cause := context.Cause(ctx); cause != nil {
			return cause
		}
		if !errors.Is(err, errBatchFull) {
			return err
		}
		if last == rg.Last {
			return nil
		}
		rg.First = idspace.Next(last)
	}
}

// record sends a record if it matches the request.
func (w *walk) record(key engine.Key, snap *engine.Snapshot) error {
	if !w.acquireSlot() {
		return context.Canceled
	}
	defer w.releaseSlot()
	if w.iterated.Add(1) == 1 {
		w.total.Store(uint64(w.store.Stats().Records))
	}
	info := snap.Info()
	stamp := info.Timestamp
	if w.ask.Flags&wire.IteratorTimeRange != 0 && (stamp.Compare(w.ask.Begin) < 0 || stamp.Compare(w.ask.End) > 0) {
		return nil
	}
	var p packet
	var err error
	if w.ask.Flags&wire.IteratorData != 0 && info.Size > 0 {
		p, info, err = w.recordData(key, snap, 0)
		if errors.Is(err, engine.ErrNotFound) {
			return nil // the record was deleted after the iterator found it
		}
	}
	a := w.reply(int32(w.conn.node.statusOf(w.request, err)))
	a.Key = wire.ID(key)
	a.Timestamp = info.Timestamp
	a.UserFlags = info.UserFlags
	a.Size = info.Size
	a.RecordFlags = info.Flags
	if p.data == nil && p.stream == nil && !w.fault.affectsAnswer() {
		if !w.gather(&a) {
			return context.Canceled
		}
		return nil
	}
	p.hdr, p.body = w.answer(), &a
	if !w.sendBatch() || !w.sendMore(p) {
		return context.Canceled // the connection is broken, so no client sees this error
	}
	w.sentRecently.Store(true)
	return nil
}

// reply returns an iterator reply with the given status and the current progress counters.
func (w *walk) reply(status int32) wire.IteratorReply {
	iterated := w.iterated.Load()
	return wire.IteratorReply{Number: w.it.number, Status: status, Iterated: iterated, Total: max(w.total.Load(), iterated)}
}

// recordData returns a packet with a record's data, starting at offset. The offset must not be past
// the record's end. The returned info describes the version of the record that the packet holds,
// which may be newer than snap.
func (r *request) recordData(key engine.Key, snap *engine.Snapshot, offset uint64) (p packet, info engine.Info, err error) {
	info = snap.Info()
	size := info.Size - offset
	if size == 0 {
		return packet{}, info, nil
	}
	if size <= r.conn.maxBuffered() {
		if p.data, err = r.allocate(int64(size)); err != nil {
			return packet{}, info, err
		}
		if err = r.conn.node.readAt(snap, p.data.b, offset); err != nil {
			p.free()
			return packet{}, info, err
		}
		return p, info, nil
	}
	// A long record is streamed after the caller has closed snap, so the stream needs its own
	// snapshot.
	own, err := r.store.Get(r.conn.ctx, key)
	if err != nil {
		return packet{}, info, err
	}
	info = own.Info()
	if info.Size <= offset {
		own.Close()
		return packet{}, info, nil
	}
	s, err := r.verifiedStream(own, offset, info.Size-offset, nil)
	if err != nil {
		own.Close()
		return packet{}, info, err
	}
	return packet{stream: s, streamed: info.Size - offset}, info, nil
}

// keepAlive starts a timer that sends a keep-alive packet whenever the iterator has been silent for
// a while. An iterator is silent while it skips records, or waits for the disk or for a CPU slot.
// The returned function stops the keep-alive packets.
func (w *walk) keepAlive() (end func()) {
	if w.fault.affectsAnswer() {
		return func() {}
	}
	hdr, out := *w.answer(), w.conn.out
	hdr.Flags |= wire.FlagMore
	var mu sync.Mutex // prevents sending a keep-alive after the last packet of the reply
	ended := false
	var timer *time.Timer
	beat := func() {
		mu.Lock()
		if ended {
			mu.Unlock()
			return
		}
		timer.Reset(keepAliveInterval)
		send := false
		if !w.sentRecently.Swap(false) && !w.it.paused() && out.backlog() == 0 {
			h, a := hdr, w.reply(wire.IteratorKeepAlive)
			send = out.queue(packet{hdr: &h, body: &a})
		}
		mu.Unlock()
		if send {
			out.send()
		}
	}
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(keepAliveInterval, beat)
	return func() {
		mu.Lock()
		defer mu.Unlock()
		ended = true
		timer.Stop()
	}
}
