package web

import (
	"bytes"
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Hidden repositories affect none of the displayed sizes. Otherwise a user could guess a layer and
// learn that a hidden repository has it.
func TestSpaceTellsNothingHidden(t *testing.T) {
	s := newSite(t)
	layer := func(c string) [][]byte { return [][]byte{bytes.Repeat([]byte(c), 5000)} }
	run := []string{"RUN"}
	s.image("home/bob/guess", "bob", amd64, run, layer("q"), "1")
	s.image("home/bob/other", "bob", amd64, run, layer("z"), "1")
	s.image("home/bob/third", "bob", amd64, run, layer("z"), "1")
	s.people.viewer = access.Viewer{Name: "bob", May: func(_, repository string) bool { return strings.HasPrefix(repository, "home/bob/") }}
	var before, after SpacePage
	s.view("/ui/space", &before)
	require.Len(t, before.Repositories, 3)
	for _, r := range before.Repositories {
		require.Equal(t, r.Name == "home/bob/guess", r.Unique >= 5000, r.Name)
	}
	require.Len(t, before.Namespaces, 1)
	require.Less(t, before.Namespaces[0].Bytes, int64(15_000), "what its repositories share counts once")
	require.Equal(t, before.Namespaces[0].Bytes, before.Namespaces[0].Unique)

	s.image("a/secret", "carol", amd64, run, layer("q"), "1")
	s.image("secret/plan", "carol", amd64, run, layer("q"), "1")
	s.handler.reports.Space.Changed()
	s.view("/ui/space", &after)
	require.True(t, after.Read.After(before.Read))
	after.Read = before.Read
	require.Equal(t, before, after)
}

// The visible repositories that share a layer are listed, even if many hidden repositories share it
// too.
func TestSharingTellsNothingHidden(t *testing.T) {
	s := newSite(t)
	layers, run := [][]byte{[]byte("shared")}, []string{"RUN"}
	for _, name := range []string{"shop/a", "shop/b"} {
		s.image(name, "ci", amd64, run, layers, "1")
	}
	for i := range 10*maxSharing + 1 {
		s.image("hidden/"+strconv.Itoa(i), "ci", amd64, run, layers)
	}
	s.people.viewer = access.Viewer{Name: "bob", May: func(_, repository string) bool { return strings.HasPrefix(repository, "shop/") }}
	var v Image
	s.view("/ui/image/shop/a:1", &v)
	require.Equal(t, []string{"shop/b"}, v.Layers[0].Repositories)
}

func TestSharingOmitsDeletedRepositories(t *testing.T) {
	s := newSite(t)
	layers, run := [][]byte{[]byte("shared")}, []string{"RUN"}
	s.image("app", "ci", amd64, run, layers, "1")
	s.image("kept", "ci", amd64, run, layers, "1")
	deleted := s.image("deleted", "ci", amd64, run, layers, "1")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "deleted", deleted.Digest, "ci"))
	var v Image
	s.view("/ui/image/app:1", &v)
	require.Equal(t, []string{"kept"}, v.Layers[0].Repositories)
}

func TestSpaceShowsTheAuditTrailToAdministrators(t *testing.T) {
	s := newSite(t)
	s.handler.opt.Commands.TrailSize = func(context.Context) int64 { return 3 << 20 }
	s.people.viewer.Admin = true
	var v SpacePage
	s.view("/ui/space", &v)
	require.EqualValues(t, 3<<20, v.Total.AuditTrail)
	require.Contains(t, s.expect(http.StatusOK, "/ui/space"), "audit trail")
	s.people.viewer.Admin = false
	require.NotContains(t, s.expect(http.StatusOK, "/ui/space"), "audit trail")
}
