package imageadmin

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Newer deletions elsewhere do not push the selected ones out of the list.
func TestDeletedFiltersBeforeItLimits(t *testing.T) {
	defer func(n int) { maxDeletions = n }(maxDeletions)
	maxDeletions = 2
	o := Operator{Store: imagestest.Open(t, kvtest.NewMem(1), store.Options{}, images.Options{})}
	for _, repository := range []string{"shop", "shop/app", "shopping", "other/a", "other/b"} {
		m := registrytest.EmptyIndex(repository)
		imagestest.Put(t, o.Store, repository, m.Content, "1")
		require.NoError(t, imagestest.DeleteManifest(t.Context(), o.Store, repository, m.Digest, "anna"))
	}
	requireList := func(within string, more bool, want ...string) {
		t.Helper()
		list, err := o.Deleted(t.Context(), within)
		require.NoError(t, err)
		var names []string
		for _, d := range list.Deletions {
			names = append(names, d.Repository)
		}
		require.Equal(t, want, names)
		require.Equal(t, more, list.More)
	}
	requireList("", true, "other/b", "other/a")
	requireList("shop", false, "shop/app", "shop")
	o.Visible = func(repository string) bool { return repository == "shop" }
	requireList("", false, "shop")
}
