package images_test

import (
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestDamagedFileDoesNotReplaceEvictedBlob(t *testing.T) {
	s, d := imagestest.NewStore(t, kvtest.NewMem(1), db.Options{}), digest.FromString("layer")
	imagestest.PutBlob(t, s, "a", []byte("layer"))
	rec, err := s.DB().Records().Read(t.Context(), db.BlobKey(d))
	require.NoError(t, err)
	require.NoError(t, s.DB().Records().Evict(t.Context(), rec, "abc"))
	require.NoError(t, s.AdoptBlob(t.Context(), "b", d, &format.Record{State: format.StateQuarantined, Name: "/data", Inline: []byte("wrong")}))
	for _, repository := range []string{"a", "b"} {
		b, err := s.Blob(t.Context(), repository, d)
		require.NoError(t, err)
		require.True(t, b.Evicted())
	}
}
