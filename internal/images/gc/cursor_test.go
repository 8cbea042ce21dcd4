package gc_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

func TestDeletedImageStaysListedAfterTheGraceIsShortened(t *testing.T) {
	t.Parallel()
	r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	opt := *r.DB().Options()
	opt.Grace = 20 * time.Hour
	before := imagestest.Open(t, r.Groups, store.Options{Now: opt.Now}, opt)
	require.NoError(t, gc.New(before, gc.Options{}).RecordGrace(t.Context()))
	image := imagestest.PutImage(t, before, "app", 1, "1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), before, "app", image.Digest, ""))

	wasErased := false
	for range 24 {
		restarted := r.Another(r.Groups)
		listed, err := usage.New(restarted).Deleted(t.Context(), 10)
		require.NoError(t, err)
		until, err := restarted.RestorableUntil(t.Context(), "app", image.Digest)
		require.NoError(t, err)
		wasErased = until.IsZero()
		require.Equal(t, wasErased, len(listed) == 0, "at %v", r.Now)
		r.Pass(1)
	}
	require.True(t, wasErased)
}
