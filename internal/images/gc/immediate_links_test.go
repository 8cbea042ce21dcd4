package gc_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Enough images are deleted for concurrent removals. Each blob is in two repositories, and is
// removed and counted once, unless one of them keeps it.
func TestConcurrentRemovalsOfSharedBlobs(t *testing.T) {
	longtest.Skip(t)
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	var kept []*db.Manifest
	for seed := range uint64(40) {
		for _, repository := range []string{"a", "b"} {
			m := imagestest.PutImage(t, a.Store, repository, seed, fmt.Sprint("v", seed))
			if repository == "b" && seed%4 == 0 {
				kept = append(kept, m)
			} else {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), a, repository, m.Digest, ""))
			}
		}
	}
	imagestest.PutBlob(t, a.Store, "a", []byte("unfinished"))
	for _, dry := range []bool{true, false} {
		done := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true, DryRun: dry})
		require.Equal(t, 2*70, done.Links)
		require.Equal(t, 2*30, done.Blobs)
		require.EqualValues(t, len("unfinished"), done.Awaited.Bytes)
	}
	for _, m := range kept {
		imagestest.RequireComplete(t, a.Store, "b", m)
	}
	require.Empty(t, a.Fsck(false))
}
