package driverfs

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func newTestFS(t testing.TB, s kv.Store, opt store.Options) *FS {
	t.Helper()
	if opt.ChunkSize == 0 {
		opt.ChunkSize = 128 << 10
	}
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	store, err := store.New(s, opt)
	require.NoError(t, err)
	t.Cleanup(func() { store.Close() })
	return New(store)
}

// emptiedUntil sets the trash cursor.
func emptiedUntil(s *kvtest.Mem, hour int64) error {
	var errs []error
	for _, g := range s.Groups() {
		errs = append(errs, s.Write(context.Background(), g, format.CursorKey, kv.Write{
			Data: [][]byte{format.EncodeCursor(hour)}, Timestamp: 1, Flags: format.FlagsCursor,
		}))
	}
	return errors.Join(errs...)
}
