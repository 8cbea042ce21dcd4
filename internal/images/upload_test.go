package images_test

import (
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// If an upload is completed and removed concurrently, one of the two operations sees the other.
func TestUploadEndsWhileItIsRemoved(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	id := a.Part(1, 300_000)
	content := imagestest.Random(300_000, 1)
	d := digest.FromBytes(content)
	a.Advance(time.Hour / 4)
	rec, err := a.ReadUpload(t.Context(), "r", id)
	require.NoError(t, err)

	// The request that completes the upload has added a back-reference, so the content is kept.
	chunks := a.Keys("chunk:")
	require.NoError(t, a.DB().Announce(t.Context(), "r", d))
	require.NoError(t, a.DB().Records().Own(t.Context(), rec.Content.ID, a.DB().Records().Now(), rec.Name, "blob:"+d.String()))
	removed := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
	require.Equal(t, 1, removed.Uploads)
	require.Equal(t, chunks, a.Keys("chunk:"))
	// The request that completes the upload must still detect that the upload was removed.
	require.ErrorIs(t, a.CheckNotEnded(t.Context(), rec), images.ErrUploadUnknown)

	// An upload that was just appended to cannot have been removed.
	fresh := &format.Record{Name: rec.Name, Content: rec.Content, Timestamp: rec.Timestamp, Mtime: a.DB().Records().Now()}
	require.NoError(t, a.CheckNotEnded(t.Context(), fresh))
}
