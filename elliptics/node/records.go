package node

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// The process that runs a node reads and changes its records with the methods in this file.
// They share their functions with the requests of connected clients, so all clients see the
// changes of a record in the same order.
//
// A disk may never answer. Calls that wait for it run on another goroutine, and the caller
// returns when its context ends.

// maxOwnCalls bounds the calls that occupy an operating system thread, or wait for the disk.
const maxOwnCalls = 256

// ErrNeedsRequest means that only a request can do this, or say why it is impossible: the
// node has no open backend for it, or several for the group of a change, or
// Config.Intercept is set.
var ErrNeedsRequest = errors.New("node: this needs a request")

// ErrNotCached means that ReadCached would have to wait.
var ErrNotCached = engine.ErrNotCached

// Read does what a READ does, and makes io the attribute of the answer. free gives the
// memory of data back; calling it is optional. More than Config.MaxRequest bytes have to be
// read in parts.
func (n *Node) Read(ctx context.Context, group uint32, io *wire.IOAttr) (data []byte, free func(), err error) {
	if data, free, err = n.ReadCached(group, io); !errors.Is(err, ErrNotCached) {
		return data, free, err
	}
	r, err := n.begin(wire.Header{Command: wire.CmdRead, Group: group, ID: io.ID})
	if err != nil {
		return nil, nil, err
	}
	r.io = *io
	var buf *buffer
	var answer wire.IOAttr
	err = r.await(ctx, func() error {
		snap, err := r.store.Get(ctx, engine.Key(r.io.ID))
		if err == nil {
			buf, err = r.readAll(snap)
			answer = r.io
		}
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	*io = answer
	return buf.b, buf.free, nil
}

// ReadCached is Read for a record in memory. It does not wait, but fails with ErrNotCached.
func (n *Node) ReadCached(group uint32, io *wire.IOAttr) (data []byte, free func(), err error) {
	r, err := n.begin(wire.Header{Command: wire.CmdRead, Group: group, ID: io.ID})
	if err != nil {
		return nil, nil, err
	}
	r.io = *io
	var buf *buffer
	err = ErrNotCached
	if r.delay() == 0 {
		if snap, known := r.store.Recent(engine.Key(io.ID)); known {
			buf, err = r.readAll(snap)
		}
	}
	if errors.Is(err, ErrNotCached) {
		r.recycle()
		return nil, nil, err
	}
	*io = r.io
	if err := r.finish(err); err != nil {
		return nil, nil, err
	}
	return buf.b, buf.free, nil
}

// readAll reads what r.io asks for, makes that the attribute of the answer, and closes snap,
// which is nil for a missing record.
func (r *request) readAll(snap *engine.Snapshot) (*buffer, error) {
	if snap == nil {
		return nil, engine.ErrNotFound
	}
	defer snap.Close()
	offset := r.io.Offset
	if s := describeRead(&r.io, snap.Info()); s != wire.OK {
		return nil, s
	}
	if r.io.Size > uint64(r.conn.node.cfg.MaxRequest) {
		return nil, wire.ErrNoMemory
	}
	buf := newBuffer(int64(r.io.Size))
	if err := snap.Read(buf.b, int64(offset), r.io.Flags&wire.IONoChecksum != 0); err != nil {
		buf.free()
		return nil, err
	}
	return buf, nil
}

// Write does what a WRITE does, without a copy of data: its io flags say how, and
// wire.FlagUseReserve and wire.FlagReclaim in flags what space it may use. It sets the size
// in io.
//
// It returns when the write has its place in the log: after a power failure, no later
// write of the group is there without it. The write counts as stored once wait has
// returned nil.
//
// The data must not change until done was called, which may be after Write has returned,
// since the disk may still take it. Only after ErrNeedsRequest, done is not called.
func (n *Node) Write(ctx context.Context, group uint32, flags wire.Flags, io wire.IOAttr, data [][]byte, done func()) (wait func(context.Context) error, err error) {
	io.Size = 0
	for _, d := range data {
		io.Size += uint64(len(d))
	}
	if !n.hasOneLog(group) {
		return nil, ErrNeedsRequest
	}
	r, err := n.begin(wire.Header{Command: wire.CmdWrite, Flags: flags, Group: group, ID: io.ID, Size: io.Size})
	if err != nil {
		return nil, err
	}
	r.io, r.done = io, done
	var commit *engine.Commit
	err = r.await(ctx, func() (err error) {
		_, commit, err = r.change(data)
		return err
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return n.awaitCommit(ctx, commit) }, nil
}

// WriteRecord is Write without flags.
func (n *Node) WriteRecord(ctx context.Context, group uint32, io wire.IOAttr, data [][]byte, done func()) (wait func(context.Context) error, err error) {
	return n.Write(ctx, group, 0, io, data, done)
}

// Remove does what a DEL does, and returns when the record is gone for good.
func (n *Node) Remove(ctx context.Context, group uint32, id wire.ID) error {
	r, err := n.begin(wire.Header{Command: wire.CmdDel, Group: group, ID: id})
	if err != nil {
		return err
	}
	var commit *engine.Commit
	err = r.await(ctx, func() (err error) {
		commit, err = r.remove()
		return err
	})
	if err != nil {
		return err
	}
	return n.awaitCommit(ctx, commit)
}

// Scan calls f for each record of a group whose id is from first to last, without the
// records' data; it ends with f's error. What changes meanwhile may or may not show.
func (n *Node) Scan(ctx context.Context, group uint32, first, last wire.ID, f func(*wire.IOAttr) error) error {
	for _, b := range n.backends {
		if b.group != group {
			continue
		}
		for from, more := first, true; more; {
			r, err := n.begin(wire.Header{Command: wire.CmdIterator, Flags: wire.FlagDirectBackend, Backend: int32(b.id), Group: group})
			if err != nil {
				return err
			}
			var batch []wire.IOAttr
			err = r.await(ctx, func() error {
				err := r.store.Iterate(ctx, engine.Key(from), engine.Key(last), func(key engine.Key, snap *engine.Snapshot) error {
					info := snap.Info()
					batch = append(batch, wire.IOAttr{
						ID: wire.ID(key), Timestamp: wire.Time(info.Timestamp), UserFlags: info.UserFlags, TotalSize: info.Size, RecordFlags: info.Flags,
					})
					if len(batch) == ownBatch {
						return errBatchFull
					}
					return nil
				})
				if errors.Is(err, errBatchFull) {
					return nil
				}
				return err
			})
			if err != nil {
				return err
			}
			for i := range batch {
				if err := f(&batch[i]); err != nil {
					return err
				}
			}
			if more = len(batch) == ownBatch && batch[ownBatch-1].ID != last; more {
				from = successor(batch[ownBatch-1].ID)
			}
		}
	}
	return nil
}

// ownBatch is how many records Scan finds before it calls f for them.
const ownBatch = 512

// begin makes a request of this process. It must be finished.
func (n *Node) begin(h wire.Header) (*request, error) {
	n.ownRequest.Store(clock())
	r := newRequest(n.own)
	r.began, r.hdr = time.Now(), h
	if n.cfg.Intercept == nil {
		r.backend, r.store = n.backendFor(&h)
	}
	if r.store == nil {
		r.recycle()
		return nil, ErrNeedsRequest
	}
	r.hdr.Backend = int32(r.backend.id)
	return r, nil
}

// finish ends a request of this process, and returns the status that err leads to, if any.
func (r *request) finish(err error) error {
	s := r.conn.node.statusOf(r, err)
	r.conn.node.stats.count(r, s)
	r.recycle()
	if s == wire.OK {
		return nil
	}
	return s
}

// await has another goroutine do what may wait for the disk, and then finish the request. It
// waits for that, or for the end of ctx.
func (r *request) await(ctx context.Context, do func() error) error {
	n := r.conn.node
	ended := make(chan error, 1)
	n.start(func() {
		var err error
		select {
		case n.ownCalls <- struct{}{}:
			if d := r.delay(); d > 0 {
				r.wait(d)
			}
			err = do()
			<-n.ownCalls
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		ended <- r.finish(err)
	})
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// awaitCommit waits until a change is durable.
func (n *Node) awaitCommit(ctx context.Context, commit *engine.Commit) error {
	err := commit.Wait(ctx)
	if err == nil || ctx.Err() != nil {
		return err
	}
	return settled(n.statusOf(&request{hdr: wire.Header{Command: wire.CmdWrite}}, err))
}

// hasOneLog reports whether a group has only one backend, so that its changes have one order.
func (n *Node) hasOneLog(group uint32) bool {
	logs := 0
	for _, b := range n.backends {
		if b.group == group {
			logs++
		}
	}
	return logs == 1
}
