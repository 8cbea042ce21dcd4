package web

import (
	"html"
	"net/http"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestImagePageShowsDigestsAndManifests(t *testing.T) {
	s := newSite(t)
	layer := s.blob("app", []byte("layer"), v1.MediaTypeImageLayer)
	m := s.manifestWith("{}", layer)
	image := s.put("app", m, "ci")
	s.put("app", registrytest.IndexOf(image), "ci", "1")
	body := html.UnescapeString(s.expect(http.StatusOK, "/ui/image/app:1"))
	require.Contains(t, body, "<code>"+layer.Digest.String())
	require.Contains(t, body, `"digest": "`+image.Digest.String())
	require.Contains(t, body, `"digest": "`+layer.Digest.String())

	m.Annotations = map[string]string{"padding": strings.Repeat("a", maxRawManifest)}
	large := s.put("app", m, "ci", "2")
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:2"), "oras manifest fetch registry.example.com/app@"+large.Digest.String())
}

func TestDeepManifestIsNotIndented(t *testing.T) {
	deep := strings.Repeat("[", 2000) + strings.Repeat("]", 2000)
	require.Len(t, rawManifest{Manifest: &images.Manifest{Content: []byte(deep)}}.Text(), len(deep))
}
