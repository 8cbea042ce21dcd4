package node

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Record is an in-process handle that reads a record from the page cache. It holds no locks or
// references between reads, so it never delays compaction, deletions, or shutdown. It is not safe
// for concurrent use.
type Record struct {
	backend *backend
	store   *engine.DB
	snap    *engine.Snapshot
}

// OpenRecord looks up a record and returns a handle for it. It returns early if ctx ends.
//
// An error from OpenRecord or [Record.ReadAt] does not mean that the record is unreadable. The
// caller should then use [Node.Read], which either succeeds or reports the actual cause.
func (n *Node) OpenRecord(ctx context.Context, group uint32, key wire.ID) (*Record, error) {
	r, err := n.begin(wire.Header{Command: wire.CmdLookup, Group: group, ID: key})
	if err != nil {
		return nil, err
	}
	record := &Record{backend: r.backend, store: r.store}
	use := func(snap *engine.Snapshot) error {
		snap.Close()
		record.snap = snap
		if snap.Info().Flags&wire.RecordUncommitted != 0 {
			return wire.ErrNotFound
		}
		return nil
	}
	var cached *engine.Snapshot
	if r.delay() == 0 && ctx.Err() == nil {
		cached, _ = r.store.Recent(engine.Key(key))
	}
	if cached != nil {
		err = r.finish(use(cached))
	} else {
		err = r.await(ctx, func() error {
			snap, err := r.store.Get(ctx, engine.Key(key))
			if err != nil {
				return err
			}
			return use(snap)
		})
	}
	if err != nil {
		return nil, err
	}
	return record, nil
}

// ReadAt implements io.ReaderAt. It fails rather than wait for the disk, and it does not verify
// checksums. It also fails if the backend has been closed, or if compaction has moved the record.
// In those two cases, a new handle from OpenRecord may work.
func (r *Record) ReadAt(p []byte, offset int64) (int, error) {
	if !r.pin() {
		return 0, ErrNeedsRequest
	}
	defer r.unpin()
	if err := r.snap.ReadCached(p, offset); err != nil {
		return 0, err
	}
	return len(p), nil
}

// WithFile calls f with the descriptor of the file that holds the record, and the offset of the
// record's first byte, so that the kernel can send it. f must not keep or close the descriptor, or
// write to it. WithFile does nothing if the record is not in one piece, if the backend has been
// closed, or if compaction has moved the record.
func (r *Record) WithFile(f func(fd uintptr, offset int64)) {
	if !r.pin() {
		return
	}
	defer r.unpin()
	if fd, offset, ok := r.snap.File(); ok {
		f(fd, offset)
	}
}

// pin keeps the record's files open until unpin. It returns false if they are already closed.
func (r *Record) pin() bool {
	store := r.backend.acquire()
	if store == nil {
		return false
	}
	if store != r.store || !r.snap.Reopen() {
		r.backend.release()
		return false
	}
	return true
}

func (r *Record) unpin() {
	r.snap.Close()
	r.backend.release()
}
