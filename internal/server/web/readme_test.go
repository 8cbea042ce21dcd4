package web

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// chart pushes a Helm chart with the given files, in the order of their names.
func (s *site) chart(repository, version string, files map[string]string) {
	var packed bytes.Buffer
	compressor := gzip.NewWriter(&packed)
	archive := tar.NewWriter(compressor)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		require.NoError(s.t, archive.WriteHeader(&tar.Header{Name: "chart/" + name, Size: int64(len(files[name]))}))
		_, err := archive.Write([]byte(files[name]))
		require.NoError(s.t, err)
	}
	require.NoError(s.t, archive.Close())
	require.NoError(s.t, compressor.Close())
	config := s.blob(repository, []byte(`{"name":"chart","version":"`+version+`"}`), "application/vnd.cncf.helm.config.v1+json")
	layer := s.blob(repository, packed.Bytes(), "application/vnd.cncf.helm.chart.content.v1.tar+gzip")
	s.put(repository, registrytest.ManifestOf(config, layer), "ci", version)
}

// attachFile attaches a file as "oras attach" does.
func (s *site) attachFile(repository string, subject v1.Descriptor, created, name, content string) v1.Descriptor {
	file := s.blob(repository, []byte(content), v1.MediaTypeImageLayer)
	file.Annotations = map[string]string{v1.AnnotationTitle: name}
	m := registrytest.ManifestOf(s.blob(repository, []byte("{}"), v1.MediaTypeEmptyJSON), file)
	m.ArtifactType = "text/markdown"
	m.Subject = &subject
	m.Annotations = map[string]string{v1.AnnotationCreated: created}
	return s.put(repository, m, "ci")
}

func TestReadmeOfAChart(t *testing.T) {
	s := newSite(t)
	files := map[string]string{"Chart.yaml": "name: shop", "charts/redis/README.md": "# Redis"}
	s.chart("shop", "1.0.0", files)
	require.NotContains(t, s.expect(http.StatusOK, "/ui/repository/shop"), "README")
	files["README.md"] = "# Shop"
	s.chart("shop", "1.0.1", files)
	require.Contains(t, s.expect(http.StatusOK, "/ui/repository/shop"), "<h3>Shop</h3>")
}

func TestReadmeIsLimitedAfterDecompression(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t)
	huge := strings.Repeat("a line\n", 3<<20)
	for notice, files := range map[string]map[string]string{
		"The rest of this README is too long": {"README.md": huge},
		"unpacks to more than 16 MiB":         {"Chart.yaml": huge, "README.md": "# Shop"},
	} {
		s.chart("shop", "1.0.0", files)
		body := s.expect(http.StatusOK, "/ui/repository/shop")
		require.Contains(t, body, notice)
		require.Less(t, len(body), 1<<20)
	}
}

func TestNewestAttachedReadmeIsShown(t *testing.T) {
	s := newSite(t)
	image := s.build("layer", "1")
	requireShown := func(text string) {
		t.Helper()
		require.Contains(t, s.expect(http.StatusOK, "/ui/repository/app"), "<p>"+text+"</p>")
	}
	s.attachFile("app", image, "2026-05-01T00:00:00Z", "usage.md", "usage")
	requireShown("usage")
	s.attachFile("app", image, "2026-01-01T00:00:00Z", "README.md", "first")
	second := s.attachFile("app", image, "2026-02-01T00:00:00Z", "docs/README.md", "second")
	requireShown("second")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "app", second.Digest, "ci"))
	requireShown("first")
}

func TestReadmeOfAModel(t *testing.T) {
	const card = "---\nlicense: mit\n---\n# Model\n<table></table>"
	s := newSite(t)
	for format, content := range map[string][]byte{"raw": []byte(card), "tar": registrytest.Tar("README.md", card)} {
		file := s.blob(format, content, "application/vnd.cncf.model.doc.v1."+format)
		file.Annotations = map[string]string{"org.cncf.model.filepath": "README.md"}
		s.put(format, registrytest.ManifestOf(s.blob(format, []byte("{}"), "application/vnd.cncf.model.config.v1+json"), file), "ci", "1")
		page := s.expect(http.StatusOK, "/ui/repository/"+format)
		require.Contains(t, page, "<div><h3>Model</h3>")
		require.Contains(t, page, "contains HTML")
	}
}
