package exposure

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestPublicCachePublishesNoPushedImage(t *testing.T) {
	load := loader(t)
	everywhere, loopback := &net.TCPAddr{IP: net.IPv4zero}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	store := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	imagestest.PutImage(t, store, "docker.io/library/alpine", 1, "3")
	require.NoError(t, NewCache(load("mirror-only"), everywhere, store).Check(t.Context()))

	imagestest.PutImage(t, store, "shop/app", 2, "1")
	err := NewCache(load("mirror-only"), everywhere, store).Check(t.Context())
	require.ErrorAs(t, err, new(Refusal))
	require.ErrorContains(t, err, `"shop/app"`)
	require.NoError(t, NewCache(load("mirror-only"), loopback, store).Check(t.Context()))
	require.NoError(t, NewCache(load("mirror-only none"), everywhere, store).Check(t.Context()))
	require.NoError(t, NewCache(load("mirror-only passwords"), everywhere, store).Check(t.Context()))
}
