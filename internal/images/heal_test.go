package images_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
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

func TestDamagedSourceRefusesPushes(t *testing.T) {
	groups := kvtest.NewMem(1)
	s := imagestest.NewStore(t, groups, images.Options{})
	m := imagestest.PutImage(t, s, "app", 1, "1")
	require.NoError(t, s.Records().Save(t.Context(), db.OwnerKey("app"), []byte("{}")))
	groups.Damage(1, db.OwnerKey("app"))
	_, err := s.PutManifest(t.Context(), "app", images.PutManifest{Content: m.Content, Tags: []string{"2"}})
	require.ErrorIs(t, err, kv.ErrCorrupt)
}

func TestMirrorReplacesItsDamagedOrigin(t *testing.T) {
	groups := kvtest.NewMem(1)
	check := func(origin string) error {
		return imagestest.NewStore(t, groups, images.Options{Origin: origin}).CheckOrigin(t.Context())
	}
	require.NoError(t, check("a.example"))
	imagestest.PutImage(t, imagestest.NewStore(t, groups, images.Options{}), "app", 1, "1")
	groups.Damage(1, db.OriginKey)
	require.NoError(t, check("a.example"))
	require.ErrorContains(t, check("b.example"), "images of a.example")
}
