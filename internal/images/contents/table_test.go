package contents

import (
	"context"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A read-only source may have no ID yet, so that Owner.Via contains an empty ID.
func TestScanIncludesCopiesFromASourceWithoutID(t *testing.T) {
	ctx := t.Context()
	s := imagestest.NewStore(t, kvtest.NewMem(1), images.Options{})
	imagestest.PutImage(t, s, "app", 1, "v1")
	_, err := s.Recheck(ctx, "app")
	require.NoError(t, err)
	require.NoError(t, s.SetOwner(ctx, "app", images.Owner{Source: "main", Repository: "app", Via: []string{""}}))

	c := New(s, Options{Need: func(context.Context, digest.Digest, int64) error { return nil }})
	require.NoError(t, c.Scan(ctx))
	manifests, tags := c.Count()
	require.Equal(t, 1, manifests)
	require.Equal(t, 1, tags)
}
