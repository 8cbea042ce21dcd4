package exposure

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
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

func TestFormerCachePublishesNoPrivateImage(t *testing.T) {
	load := loader(t)
	store := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	imagestest.PutImage(t, store, "docker.io/a/b", 1, "1")
	check := func(parts, rule string) error {
		s := load("passwords "+parts, "policy: {groups: {all: [anonymous]}, access: [{name: r, "+rule+"}]}")
		return NewCache(s, &net.TCPAddr{IP: net.IPv4zero}, store).Check(t.Context())
	}
	const wide = "repositories: ['docker.io/**'], pull: [anonymous]"
	mark := func(name string) {
		require.NoError(t, store.Records().Append(t.Context(), db.PrivateList, format.Add(name, store.Records().Now())))
	}
	mark("docker.io/a/removed")
	require.NoError(t, check("", wide))

	mark("docker.io/a/b")
	for _, rule := range []string{wide, "repositories: ['**'], pull: ['group:all']", "repositories: ['docker.io/a/*'], push: [anonymous]"} {
		err := check("", rule)
		require.ErrorAs(t, err, new(Refusal), rule)
		require.ErrorContains(t, err, `"docker.io/a/b"`)
	}
	require.NoError(t, check("", "repositories: ['**'], pull: [users]"))
	require.NoError(t, check("", "repositories: ['shop/**'], pull: [anonymous]"))
	require.NoError(t, check("", "repositories: ['docker.io/**', docker.io/a/b], pull: [anonymous]"))
	require.NoError(t, check("mirror", wide), "a cache withholds the repository itself")
	require.NoError(t, check("compat", wide))
}
