package driverfs

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// hooked is a store that calls a function before each read.
type hooked struct {
	*kvtest.Mem
	before func(key string)
}

func (h *hooked) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if f := h.before; f != nil {
		f(key)
	}
	return h.Mem.Read(ctx, group, key, offset, size)
}

// Content can be in the trash although a file still refers to it, for example after a lost
// acknowledgement. In this test, such a file is moved to another path while the trash is being
// emptied.
func TestMoveWhileTrashIsEmptied(t *testing.T) {
	for _, names := range [][2]string{{"/a", "/z"}, {"/z", "/a"}} {
		t.Run(fmt.Sprint(names), func(t *testing.T) {
			now := time.Now()
			clock := func() time.Time { return now }
			s := &hooked{Mem: kvtest.NewMem(1)}
			fs := newTestFS(t, s, store.Options{Now: clock})
			other := newTestFS(t, s.Mem, store.Options{Now: clock})
			ctx := context.Background()
			data := kvtest.Random(300_000, 1)
			require.NoError(t, fs.Put(ctx, names[0], data))
			rec, err := fs.groups.ReadRecord(ctx, names[0])
			require.NoError(t, err)
			require.NoError(t, fs.store.AddTrash(ctx, format.TrashEntry{Timestamp: fs.clock.Next(), Content: rec.Content, Paths: []string{names[0]}}))
			require.NoError(t, fs.store.Own(ctx, rec.Content.ID, fs.clock.Next(), names[1], names[0]))
			now = now.Add(5 * time.Hour)
			reads := 0
			s.before = func(key string) {
				if key == format.RecordKey(names[0]) || key == format.RecordKey(names[1]) {
					if reads++; reads == 2 {
						require.NoError(t, other.Move(ctx, names[0], names[1]))
					}
				}
			}
			_, err = fs.store.EmptyTrash(ctx)
			require.NoError(t, err)
			s.before = nil
			mustGet(t, fs, names[1], data)
		})
	}
}
