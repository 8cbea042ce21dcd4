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

// The end of an upload and its removal at the same moment: one of the two sees
// the other.
func TestUploadEndsWhileItIsRemoved(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	id := a.Part(1, 300_000)
	content := imagestest.Random(300_000, 1)
	d := digest.FromBytes(content)
	a.Advance(time.Hour / 4)
	rec, err := a.ReadUpload(t.Context(), "r", id)
	require.NoError(t, err)

	// The end has claimed the content: it stays.
	chunks := a.Keys("chunk:")
	require.NoError(t, a.DB().Announce(t.Context(), a.DB().Records().Now(), "r", d, rec.Content.ID, rec.Name))
	removed, err := gc.New(a.Store, gc.Options{}).Run(t.Context(), gc.RunOptions{Now: true})
	require.NoError(t, err)
	require.Equal(t, 1, removed.Uploads)
	require.Equal(t, chunks, a.Keys("chunk:"))
	// But it has not seen that the upload is gone yet.
	require.ErrorIs(t, a.CheckNotEnded(t.Context(), rec), images.ErrUploadUnknown)

	// What was added to a moment ago is nobody's to remove.
	fresh := &format.Record{Name: rec.Name, Content: rec.Content, Timestamp: rec.Timestamp, Mtime: a.DB().Records().Now()}
	require.NoError(t, a.CheckNotEnded(t.Context(), fresh))
}
