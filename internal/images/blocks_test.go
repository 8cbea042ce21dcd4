package images_test

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Blocks are visible to every registry on the same groups, including registries that start later.
func TestBlocks(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	a, b := imagestest.NewRegistry(t, groups), imagestest.NewRegistry(t, groups)
	ctx, d := t.Context(), digest.FromString("bad")
	first := denylist.Entry{Image: "docker.io/library/app:1", Digest: d, Reason: strings.Repeat("é", images.MaxReason/2), By: "(root)"}
	require.NoError(t, a.Block(ctx, first))
	require.NoError(t, b.Block(ctx, denylist.Entry{Image: "docker.io/team"}))
	require.NoError(t, b.Block(ctx, denylist.Entry{Image: "docker.io/team", Reason: "later"}))
	for _, s := range []*images.Store{a.Store, b.Store, imagestest.NewRegistry(t, groups).Store} {
		list, err := s.Blocks(ctx)
		require.NoError(t, err)
		require.Len(t, list, 2)
		require.False(t, list[0].Since.IsZero())
		list[0].Since = first.Since
		require.Equal(t, first, list[0])
		require.Equal(t, "later", list[1].Reason)
	}
	for _, reason := range []string{strings.Repeat("x", images.MaxReason+1), "\xff", strings.Repeat("\x01", images.MaxReason)} {
		require.Error(t, a.Block(ctx, denylist.Entry{Image: "docker.io/other", Reason: reason}))
	}
	require.NoError(t, b.Unblock(ctx, "docker.io/team"))
	require.ErrorIs(t, a.Unblock(ctx, "docker.io/team"), images.ErrNotBlocked)
	list, err := a.Blocks(ctx)
	require.NoError(t, err)
	require.Len(t, list, 1)
}
