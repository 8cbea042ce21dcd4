package replica

import (
	"context"
	"errors"
	"io"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// LocalStore is a Store whose groups may be in this process or on this machine.
type LocalStore interface {
	// OpenLocal returns a reader for a value of size bytes that neither sends requests nor waits
	// for the disk. If it or the reader fails, the caller must fall back to Read.
	OpenLocal(ctx context.Context, group uint32, key string, size int) (io.ReaderAt, error)
}

// LocalWriter is a Store whose groups may be in this process.
type LocalWriter interface {
	// WriteLocal is like Write, but neither sends a request nor copies the data. The data must not
	// change until done is called, which may be after WriteLocal has returned, because a disk may
	// hang.
	//
	// No record that is written after WriteLocal has returned survives a power failure without this
	// one. The value is durable when wait has returned nil, or at once if wait is nil. If the error
	// is ErrNotLocal, nothing was written and done is not called.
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

// OpenLocalChunk opens chunk n of an extent, with size bytes of data, in the first group that is on
// this machine. After any error, the caller should fall back to ReadBlocks, which also repairs the
// chunk.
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
