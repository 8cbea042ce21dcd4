package quorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// StartChunk stores chunk n of the extent with the given ID in a majority of the groups.
// sealedChunk holds the header from format.SealChunk, followed by the data. recordName names the
// record that the chunk is written for. If done is not nil, it is called once the caller may reuse
// the buffers in sealedChunk. The chunk is durable once wait has returned nil, or immediately if
// wait itself is nil.
//
// The caller may write a record that refers to the chunk without waiting. The chunk reaches the
// disk first, so if the record survives a power failure, the chunk does too. However, the caller
// must not acknowledge the chunk or the record until the chunk is durable.
func (gs *Groups) StartChunk(ctx context.Context, id format.ContentID, n int, sealedChunk [][]byte, recordName string, ts format.Timestamp, done func()) (wait func(context.Context) error, err error) {
	if done == nil {
		done = func() {}
	}
	key := format.ChunkKey(id, n)
	w := kv.Write{Data: append(slices.Clip(sealedChunk), []byte(recordName)), Timestamp: ts, Flags: format.FlagsChunk}
	if wait, err = gs.writeLocal(ctx, key, w, done); !errors.Is(err, kv.ErrNotLocal) {
		return wait, err
	}
	return nil, gs.Write(ctx, w.Size(), func(ctx context.Context, g uint32) error { return gs.Store.Write(ctx, g, key, w) }, done)
}

func (gs *Groups) readBlocksFrom(ctx context.Context, group uint32, id format.ContentID, n, size, from, to int, table *format.ChunkTable) (v kv.Value, data []byte, t format.ChunkTable, err error) {
	key, base := format.ChunkKey(id, n), format.ChunkDataAt(size)
	read := func(from, to int) (kv.Value, error) {
		v, err := gs.Store.Read(ctx, group, key, uint64(from), uint64(to-from))
		if err == nil && len(v.Data) != to-from {
			v.Release()
			return kv.Value{}, fmt.Errorf("%w: the read returned only %d of %d bytes", format.ErrDamaged, len(v.Data), to-from)
		}
		return v, err
	}
	switch {
	case table != nil:
		t = *table
	case from > 0: // the range is not adjacent to the header, so two reads are needed
		h, err := read(0, base)
		if err != nil {
			return v, nil, t, err
		}
		t, err = format.ParseChunk(id, n, size, bytes.Clone(h.Data))
		h.Release()
		if err != nil {
			return v, nil, t, err
		}
	default: // one read covers the header and the range
		v, err = read(0, base+to)
		if err != nil {
			return v, nil, t, err
		}
		t, err = format.ParseChunk(id, n, size, v.Data)
		if err == nil {
			data = v.Data[base:]
			t = t.Clone() // copy the table, because it outlives the buffer that it aliases
			err = t.Check(0, data)
		}
		if err != nil {
			v.Release()
			return kv.Value{}, nil, t, err
		}
		return v, data, t, nil
	}
	v, err = read(base+from, base+to)
	if err != nil {
		return v, nil, t, err
	}
	if err := t.Check(from/format.BlockSize, v.Data); err != nil {
		v.Release()
		return kv.Value{}, nil, t, err
	}
	return v, v.Data, t, nil
}

// ReadChunk reads an entire chunk, with size bytes of data, from one group and verifies its
// checksums.
func (gs *Groups) ReadChunk(ctx context.Context, g uint32, id format.ContentID, n, size int) (kv.Value, error) {
	v, err := gs.Store.Read(ctx, g, format.ChunkKey(id, n), 0, 0)
	if err != nil {
		return kv.Value{}, err
	}
	if err := format.CheckChunk(id, n, size, v.Data); err != nil {
		v.Release()
		return kv.Value{}, err
	}
	return v, nil
}
