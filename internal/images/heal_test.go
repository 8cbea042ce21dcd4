package images_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestHealReplacesAnUnreadableRecord(t *testing.T) {
	for _, ids := range [][]uint32{{1}, {1, 2}} {
		groups := imagestest.NewMemStore(ids...)
		s := imagestest.NewRegistry(t, groups).Store
		layer := imagestest.Random(1000, 1)
		d := imagestest.PutBlob(t, s, "app", layer).Digest
		groups.Mu.Lock()
		for _, records := range groups.Records {
			records[format.RecordKey(db.BlobKey(d))].Data[500]++
		}
		groups.Mu.Unlock()
		damaged, err := s.BlobRecord(t.Context(), d)
		require.NoError(t, err)
		require.True(t, damaged.Unknown())

		require.NoError(t, s.Heal(t.Context(), d, damaged, bytes.NewReader(layer)))
		require.Equal(t, layer, imagestest.ReadBlob(t, s, "app", d))
		require.ErrorIs(t, s.Heal(t.Context(), d, damaged, bytes.NewReader(layer)), kv.ErrStale)
	}
}
