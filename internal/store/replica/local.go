package replica

import (
	"context"
	"errors"
	"io"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// LocalStore is implemented by a Store of which groups may be in this process, or on this
// machine.
type LocalStore interface {
	// OpenLocal returns a value of size bytes that can be read without requests, and
	// without a wait for the disk. An error, also of a read, means that Read has to get it.
	OpenLocal(ctx context.Context, group uint32, key string, size int) (io.ReaderAt, error)
}

// LocalWriter is implemented by a Store of which groups may be in this process.
type LocalWriter interface {
	// WriteLocal is Write without a request and without a copy of the data, which must
	// not change until done was called. That may be after WriteLocal has returned, since
	// a disk may never answer. After a power failure, no record that is written once
	// WriteLocal has returned is there without this one, which counts as stored when
	// wait has returned nil; a nil wait means that it is stored already. After
	// ErrNotLocal nothing was written, and done is not called.
	WriteLocal(ctx context.Context, group uint32, key string, w Write, done func()) (wait func(context.Context) error, err error)
}

// ErrNotLocal means that a value is not in this process.
var ErrNotLocal = errors.New("is not in this process")

// writeLocal is LocalWriter.WriteLocal for the only group.
func (gs *Groups) writeLocal(ctx context.Context, key string, w Write, done func()) (wait func(context.Context) error, err error) {
	store, ok := gs.Store.(LocalWriter)
	if !ok || len(gs.IDs) > 1 {
		return nil, ErrNotLocal
	}
	failed := func(ctx context.Context, err error) error {
		if err == nil || errors.Is(err, ErrNotLocal) {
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
	base  int // where the data begins
	table format.ChunkTable
}

// OpenLocalChunk opens chunk n of an extent, with size bytes of data, in the first group
// that is on this machine. Whatever is wrong, ReadBlocks gets the chunk nevertheless if
// that is possible, and repairs it.
func (gs *Groups) OpenLocalChunk(ctx context.Context, id format.ContentID, n, size int) (*LocalChunk, error) {
	store, ok := gs.Store.(LocalStore)
	if !ok {
		return nil, ErrNotLocal
	}
	var value io.ReaderAt
	err := ErrNotLocal
	base := format.ChunkDataAt(size)
	for _, i := range gs.health.order(n) {
		value, err = store.OpenLocal(ctx, gs.IDs[i], format.ChunkKey(id, n), base+size)
		if !errors.Is(err, ErrNotLocal) {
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
	return &LocalChunk{value: value, base: len(head), table: table}, err
}

// ReadBlocks fills p with whole blocks from an offset in the data, and verifies
// them.
func (c *LocalChunk) ReadBlocks(p []byte, from int) error {
	if _, err := c.value.ReadAt(p, int64(c.base+from)); err != nil {
		return err
	}
	return c.table.Check(from/format.BlockSize, p)
}
