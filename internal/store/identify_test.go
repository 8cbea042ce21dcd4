//go:build full

package store_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

var lastID = wire.ID(slices.Repeat([]byte{0xff}, wire.IDSize))

// A record contains its own key, so Identify can tell whether a record belongs to another namespace
// or is corrupted.
func TestIdentifyRecords(t *testing.T) {
	s := kvtest.NewMem(1)
	kept, err := store.New(s, store.Options{ChunkSize: 128 << 10})
	require.NoError(t, err)
	fs := driverfs.New(kept)
	ctx := t.Context()
	require.NoError(t, fs.Put(ctx, "/a/small", []byte("content")))
	require.NoError(t, fs.Put(ctx, "/a/b/large", bytes.Repeat([]byte("1"), 300_000)))
	require.NoError(t, fs.Move(ctx, "/a/b/large", "/c/moved"))
	require.NoError(t, fs.Put(ctx, "/c/replaced", bytes.Repeat([]byte("2"), 300_000)))
	require.NoError(t, fs.Put(ctx, "/c/replaced", nil))
	require.NoError(t, fs.SetAttrs(ctx, "/u/session", map[string][]byte{"startedat": {1}}, true))
	require.NoError(t, fs.Delete(ctx, "/u/session"))
	require.NoError(t, s.Write(ctx, 1, format.CursorKey, kv.Write{Data: [][]byte{format.EncodeCursor(1)}, Timestamp: 1, Flags: format.FlagsCursor}))
	kept.Close() // stops the background work
	kinds := make(map[format.RecordKind]int)
	require.NoError(t, s.Scan(ctx, 1, kv.Range{Last: lastID}, kv.SkipMissingNodes, func(f kv.RecordInfo) error {
		kinds[f.Kind()]++
		n, err := store.Identify(ctx, s, 1, f)
		require.NoError(t, err)
		if want := s.KeyOf(f.ID); n.Key != want {
			t.Errorf("%s says that it is %q", want, n.Key)
		}
		// Present the same record under an ID from another namespace.
		foreign := f
		foreign.ID = wire.HashID("other", n.Key)
		if f.Kind() != format.RecordCursor && n.Path != "/" {
			if _, err := store.Identify(ctx, renamed{s, foreign.ID, f.ID}, 1, foreign); !errors.Is(err, store.ErrForeign) {
				t.Errorf("%s of another namespace: %v", n.Key, err)
			}
		}
		return nil
	}))
	for _, k := range []format.RecordKind{format.RecordFile, format.RecordChunk, format.RecordDir, format.RecordTrash, format.RecordOwner, format.RecordCursor} {
		if kinds[k] == 0 {
			t.Errorf("no %s among the records", k)
		}
	}
}

// renamed is a Scanner that answers reads of one ID with the record that is stored under a
// different ID.
type renamed struct {
	*kvtest.Mem
	from, to wire.ID
}

func (r renamed) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	if id == r.from {
		id = r.to
	}
	return r.Mem.ReadID(ctx, group, id, offset, size)
}
