package node

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// This file is the in-process API of a node. It shares its code with the requests of connected
// clients, so in-process callers and clients see the changes of a record in the same order.
//
// A disk may hang. Disk I/O therefore runs on another goroutine, and the caller returns when its
// context ends.

// maxOwnCalls limits the number of in-process calls that do disk I/O at the same time, because each
// of them can block an operating system thread.
const maxOwnCalls = 256

// ErrNeedsRequest means that the in-process API cannot serve a call, so the caller must send it
// through a client instead. That happens if the group has no open backend, if a write goes to a
// group with several backends, or if Config.Intercept is set.
var ErrNeedsRequest = errors.New("node: this needs a request")

// ErrNotCached means that ReadCached has not read the record, because doing so might block, for
// example on the disk.
var ErrNotCached = engine.ErrNotCached

// Read is the in-process equivalent of READ. It updates io to describe the result. When the caller
// no longer needs data, it may call the returned function free to return the memory to a pool.
// Ranges longer than Config.MaxRequest must be read in parts.
func (n *Node) Read(ctx context.Context, group uint32, io *wire.IOAttr) (data []byte, free func(), err error) {
	if data, free, err = n.ReadCached(group, io); !errors.Is(err, ErrNotCached) {
		return data, free, err
	}
	return n.readWith(ctx, group, io, (*engine.DB).Get)
}

// readWith reads a record that it looks up with the function get.
func (n *Node) readWith(
	ctx context.Context, group uint32, io *wire.IOAttr, get func(*engine.DB, context.Context, engine.Key) (*engine.Snapshot, error),
) (data []byte, free func(), err error) {
	r, err := n.begin(wire.Header{Command: wire.CmdRead, Group: group, ID: io.ID})
	if err != nil {
		return nil, nil, err
	}
	r.io = *io
	var buf *buffer
	var answer wire.IOAttr
	err = r.await(ctx, func() error {
		snap, err := get(r.store, ctx, engine.Key(r.io.ID))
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

// ReadCached is like Read, but returns ErrNotCached instead of waiting for the disk.
func (n *Node) ReadCached(group uint32, io *wire.IOAttr) (data []byte, free func(), err error) {
	if data := n.readVolatile(io); data != nil {
		return bytes.Clone(data), func() {}, nil
	}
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

// readAll reads the range in r.io, updates r.io for the reply, and closes snap. snap is nil for a
// missing record.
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

// Write is the in-process equivalent of WRITE. io.Flags selects the kind of write, and io.Size is
// ignored. To let the write use reserved disk space, pass wire.FlagUseReserve, and optionally
// wire.FlagReclaim, in flags.
//
// Write returns once the write has its position in the log. To wait until the write is durable,
// call the returned function. If a power failure loses a write, it also loses all later writes to
// the group.
//
// Write does not copy data, and may still be using it after returning. The caller must therefore
// not modify data until done is called. done is always called, unless the error is ErrNeedsRequest.
func (n *Node) Write(ctx context.Context, group uint32, flags wire.Flags, io wire.IOAttr, data [][]byte, done func()) (wait func(context.Context) error, err error) {
	return n.startWrite(ctx, group, flags, io, data, done, false)
}

// startWrite implements Write. For the last argument, see engine.Change.Deferred.
func (n *Node) startWrite(
	ctx context.Context, group uint32, flags wire.Flags, io wire.IOAttr, data [][]byte, done func(), deferred bool,
) (wait func(context.Context) error, err error) {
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
	r.deferred = deferred
	var commit *engine.Commit
	err = r.await(ctx, func() (err error) {
		_, commit, err = r.change(data)
		return err
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return n.awaitCommit(ctx, commit.Wait) }, nil
}

// WriteRecord is like Write with no header flags, so it cannot use reserved disk space.
func (n *Node) WriteRecord(ctx context.Context, group uint32, io wire.IOAttr, data [][]byte, done func()) (wait func(context.Context) error, err error) {
	return n.Write(ctx, group, 0, io, data, done)
}

// Remove is the in-process equivalent of DEL. It returns when the deletion is durable.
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
	return n.awaitCommit(ctx, commit.Wait)
}

// Scan calls f with the attributes of each record of a group whose ID is in [first, last]. It stops
// at the first error from f and returns it. Concurrent changes may or may not be included.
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
						ID: wire.ID(key), Timestamp: info.Timestamp, UserFlags: info.UserFlags, TotalSize: info.Size, RecordFlags: info.Flags,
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
			more = len(batch) == ownBatch && batch[ownBatch-1].ID != last
			if more {
				from = idspace.Next(batch[ownBatch-1].ID)
			}
		}
	}
	return nil
}

// ownBatch is how many records Scan finds before it calls f for them.
const ownBatch = 512

// begin creates an in-process request. The caller must finish it.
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

// finish ends an in-process request. It returns err converted to a wire.Status, or nil.
func (r *request) finish(err error) error {
	s := r.conn.node.statusOf(r, err)
	r.conn.node.stats.count(r, s)
	r.recycle()
	if s == wire.OK {
		return nil
	}
	return s
}

// await calls do on another goroutine, because do may block on the disk. That goroutine then
// finishes the request. await returns the result, or returns early if ctx ends. It does not call do
// if ctx has already ended.
func (r *request) await(ctx context.Context, do func() error) error {
	if ctx.Err() != nil {
		_ = r.finish(context.Canceled)
		return context.Cause(ctx)
	}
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
		if err != nil && errors.Is(err, context.Cause(ctx)) {
			err = context.Canceled // replace a custom cancellation cause, which r.finish would report as a disk error
		}
		ended <- r.finish(err)
	})
	select {
	case err := <-ended:
		// If ctx has ended, return its cause instead of the wire.Status from r.finish.
		if err != nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// awaitCommit calls a function that waits for a sync, and converts its error to a wire.Status.
func (n *Node) awaitCommit(ctx context.Context, wait func(context.Context) error) error {
	err := wait(ctx)
	if err == nil || ctx.Err() != nil {
		return err
	}
	return commitStatus(n.statusOf(&request{hdr: wire.Header{Command: wire.CmdWrite}}, err))
}

// hasOneLog reports whether a group has only one backend, in which case all its changes are ordered
// in a single log.
func (n *Node) hasOneLog(group uint32) bool {
	logs := 0
	for _, b := range n.backends {
		if b.group == group {
			logs++
		}
	}
	return logs == 1
}
