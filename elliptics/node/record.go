package node

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Record reads a record that the operating system has in memory, from inside the
// process and without requests. It holds nothing between two reads: compaction,
// deletions and the end of the node do not wait for who keeps one. It is used by
// one goroutine.
type Record struct {
	backend *backend
	store   *engine.Store
	snap    *engine.Snapshot
}

// OpenRecord finds a record, or gives up when ctx ends. When it fails, or a read
// does, Read says why, and may succeed.
func (n *Node) OpenRecord(ctx context.Context, group uint32, key wire.ID) (*Record, error) {
	r, err := n.begin(wire.Header{Command: wire.CmdLookup, Group: group, ID: key})
	if err != nil {
		return nil, err
	}
	record := &Record{backend: r.backend, store: r.store}
	err = r.await(ctx, func() error {
		snap, err := r.store.Get(ctx, engine.Key(key))
		if err != nil {
			return err
		}
		snap.Close()
		if record.snap = snap; snap.Info().Flags&wire.RecordUncommitted != 0 {
			return wire.ErrNotFound
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return record, nil
}

// ReadAt implements io.ReaderAt; it never waits for the disk. The caller verifies the
// bytes, as after a READ with NOCSUM. Once the record was moved, or its backend
// closed, ReadAt fails, and OpenRecord may find it again.
func (r *Record) ReadAt(p []byte, offset int64) (int, error) {
	store := r.backend.acquire()
	if store == nil {
		return 0, ErrNeedsRequest
	}
	defer r.backend.release()
	if store != r.store || !r.snap.Reopen() {
		return 0, ErrNeedsRequest
	}
	defer r.snap.Close()
	if err := r.snap.ReadCached(p, offset); err != nil {
		return 0, err
	}
	return len(p), nil
}
