package web

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// awaitSearchIndex updates the search index, for which an image's page waits only briefly.
func (s *site) awaitSearchIndex() { s.view("/ui/search?q=app", new(SearchPage)) }

func TestBases(t *testing.T) {
	s := newSite(t)
	old := s.layered("debian", "12", nil, []byte("old"))
	s.layered("debian", "latest", nil, []byte("old"))
	s.layered("python", "3", nil, []byte("old"), []byte("python"))
	s.layered("app", "1", nil, []byte("old"), []byte("python"), []byte("app"))
	var v Image
	s.awaitSearchIndex()
	s.view("/ui/image/app:1", &v)
	require.Equal(t, "3", v.Base.Tag)
	require.Len(t, v.Bases, 2)
	require.Equal(t, []string{"12", "latest"}, v.Bases[1].Copies[0].Tags)
	require.NotContains(t, s.expect(http.StatusOK, "/ui/image/app:1"), "moved on")

	s.layered("debian", "latest", nil, []byte("next"))
	s.awaitSearchIndex()
	page := s.expect(http.StatusOK, "/ui/image/app:1")
	require.Contains(t, page, `<div class="note spaced"><span>debian:latest has moved on`)
	require.NotContains(t, page, "note warning")

	patched := s.layered("debian", "12", nil, []byte("new"))
	s.awaitSearchIndex()
	page = s.expect(http.StatusOK, "/ui/image/app:1")
	require.Contains(t, page, `<div class="note warning spaced"><span>debian:12 has moved on`)
	require.Contains(t, page, "/ui/compare?from=debian@sha256%3a"+old.Digest.Encoded()+"&to=debian@sha256%3a"+patched.Digest.Encoded())
	require.Regexp(t, `(?s)href="/ui/image/app:1".*href="/ui/image/python:3".*href="/ui/image/python:3"`, s.expect(http.StatusOK, "/ui/derived/debian@"+string(old.Digest)+"?wait=1"))
	page = s.expect(http.StatusOK, "/ui/derived/debian:12?wait=1")
	require.Contains(t, page, "No tagged image")
	require.Regexp(t, `(?s)Needs a rebuild.*href="/ui/image/app:1".*href="/ui/image/python:3".*Built on its current image`, page)
	require.Contains(t, s.expect(http.StatusOK, "/ui/untagged/debian?wait=1"), old.Digest.Encoded()+`">2 tags built on it`)

	s.layered("debian", "latest", nil, []byte("new"))
	s.awaitSearchIndex()
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:1"), "debian:12, debian:latest have moved on")
	require.Contains(t, s.expect(http.StatusOK, "/ui/search?wait=1&q="+digest.FromString("app").String()), "a layer with this digest")

	s.people.viewer.May = func(_, repository string) bool { return repository == "app" }
	require.NotContains(t, s.expect(http.StatusOK, "/ui/image/app:1"), "debian")
}

func TestBuiltOnItCoversAllPlatformsAndDeletedImages(t *testing.T) {
	s := newSite(t)
	push := func(repository, architecture string, layers ...string) v1.Descriptor {
		config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: architecture}}
		m := registrytest.ManifestOf(v1.Descriptor{})
		for _, layer := range layers {
			m.Layers = append(m.Layers, s.blob(repository, []byte(layer), v1.MediaTypeImageLayer))
			config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromString(layer))
		}
		content, err := json.Marshal(config)
		require.NoError(t, err)
		m.Config = s.blob(repository, content, v1.MediaTypeImageConfig)
		d := s.put(repository, m, "ci", architecture)
		d.Platform = &config.Platform
		return d
	}
	arm := push("os", "arm64", "arm")
	index := s.put("os", json.RawMessage(imagestest.Index(t, push("os", "amd64", "intel"), arm)), "ci", "1")
	for _, tag := range []string{"amd64", "arm64"} {
		require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "os", tag, "ci"))
	}
	push("web", "amd64", "intel", "web")
	push("edge", "arm64", "arm", "edge")
	builtOn := func(reference string) string {
		var v DerivedPage
		s.view("/ui/derived/"+reference, &v)
		var names []string
		for _, image := range v.Images {
			names = append(names, image.Repository)
		}
		return strings.Join(names, " ")
	}
	require.Equal(t, "edge web", builtOn("os:1"))
	require.Equal(t, "edge", builtOn("os:1?platform=linux/arm64"))
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/os:1"), `href="/ui/derived/os:1"`)
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/edge:arm64"), `href="/ui/image/os:1?platform=sha256:`+arm.Digest.Encoded())
	require.Contains(t, s.expect(http.StatusOK, "/ui/derived/os@"+string(arm.Digest)+"?wait=1"), `href="/ui/derived/os@`+string(index.Digest))

	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "os", index.Digest, "ci"))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "os", arm.Digest, "ci"))
	require.Equal(t, "edge web", builtOn("os:1"))
	require.Equal(t, "edge", builtOn("os@"+string(index.Digest)+"?platform=linux/arm64"))
	require.Contains(t, s.expect(http.StatusNotFound, "/ui/image/os:1"), `href="/ui/derived/os@`+string(index.Digest))
	require.Contains(t, s.expect(http.StatusOK, "/ui/derived/os:1?wait=1"), "os:1 is deleted")
	s.expect(http.StatusNotFound, "/ui/derived/os:2")
	s.expect(http.StatusNotFound, "/ui/derived/os@"+digest.FromString("unknown").String())

	s.people.viewer.May = func(_, repository string) bool { return repository != "os" }
	s.expect(http.StatusNotFound, "/ui/derived/os:1")
}
