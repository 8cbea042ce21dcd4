package quorum

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// writeLocal writes through kv.LocalWriter.WriteLocal. It returns kv.ErrNotLocal if the store does
// not implement that interface, or has more than one group.
func (gs *Groups) writeLocal(ctx context.Context, key string, w kv.Write, done func()) (wait func(context.Context) error, err error) {
	store, ok := gs.Store.(kv.LocalWriter)
	if !ok || len(gs.IDs) > 1 {
		return nil, kv.ErrNotLocal
	}
	failed := func(ctx context.Context, err error) error {
		if err == nil || errors.Is(err, kv.ErrNotLocal) {
			return err
		}
		return gs.quorumError(ctx, &gs.counts.writeFailures, 0, []error{err})
	}
	stored, err := store.WriteLocal(ctx, gs.IDs[0], key, w, done)
	if stored == nil {
		return nil, failed(ctx, err)
	}
	return func(ctx context.Context) error { return failed(ctx, stored(ctx)) }, failed(ctx, err)
}

// LocalChunk is a chunk on this machine.
type LocalChunk struct {
	value io.ReaderAt
	base  int // the offset at which the data begins in the stored chunk
	size  int // of the data, in bytes
	table format.ChunkTable
}

// OpenLocalChunk opens chunk n of an extent, with size bytes of data, in the first group that is on
// this machine. After any error, the caller should fall back to ReadBlocks, which also repairs the
// chunk.
func (gs *Groups) OpenLocalChunk(ctx context.Context, id format.ContentID, n, size int) (*LocalChunk, error) {
	var value io.ReaderAt
	err := kv.ErrNotLocal
	base := format.ChunkDataAt(size)
	order := gs.health.order(id, n)
	now := time.Now()
	for _, i := range order {
		if gs.health.isSlow(i, now) && !gs.health.isSlow(order[0], now) {
			break // A request to a responsive group is the safer choice.
		}
		value, err = gs.openLocal(ctx, i, format.ChunkKey(id, n), base+size)
		if !errors.Is(err, kv.ErrNotLocal) {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	head := make([]byte, base)
	if _, err := value.ReadAt(head, 0); err != nil {
		return nil, err
	}
	table, err := format.ParseChunk(id, n, size, head)
	return &LocalChunk{value: value, base: len(head), size: size, table: table}, err
}

// openLocal opens a value of group i, which may have to ask a node where the value is. If there are
// other groups, it gives up after the hedging delay, and marks the group as slow.
func (gs *Groups) openLocal(ctx context.Context, i int, key string, size int) (io.ReaderAt, error) {
	if len(gs.IDs) == 1 {
		return gs.Store.OpenLocal(ctx, gs.IDs[i], key, size)
	}
	limited, cancel := context.WithTimeout(ctx, gs.health.hedgeAfter())
	defer cancel()
	value, err := gs.Store.OpenLocal(limited, gs.IDs[i], key, size)
	hasFailed := err != nil && !errors.Is(err, kv.ErrNotLocal)
	hasTimedOut := limited.Err() != nil && ctx.Err() == nil
	if hasFailed && hasTimedOut {
		gs.groupCounts[i].hedged.Add(1)
		gs.health.slowChunkRead(i)
	}
	return value, err
}

// ReadBlocks fills p with whole blocks of the chunk's data, and verifies the blocks.
func (c *LocalChunk) ReadBlocks(p []byte, offset int) error {
	if _, err := c.value.ReadAt(p, int64(c.base+offset)); err != nil {
		return err
	}
	return c.table.Check(offset/format.BlockSize, p)
}

// Piece is like sendfile.Content.Verify for the chunk's data.
func (c *LocalChunk) Piece(offset, n int, buffer []byte) (*sendfile.Piece, error) {
	file, ok := c.value.(sendfile.File)
	if !ok {
		return nil, sendfile.ErrDeclined
	}
	content := sendfile.Content{File: file, Start: c.base, Size: c.size, BlockSize: format.BlockSize, Check: c.table.Check}
	return content.Verify(offset, n, buffer)
}
