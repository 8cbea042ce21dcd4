package web

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// download returns the name of a download, and its files. It checks the length and the digests.
func (s *site) download(reference string) (name string, files map[string]string) {
	s.t.Helper()
	w := registrytest.Record(s.handler, http.MethodGet, "/ui/download/"+reference, nil, "Range", "bytes=1-")
	require.Equal(s.t, http.StatusOK, w.Code, w.Body)
	require.Equal(s.t, strconv.Itoa(w.Body.Len()), w.Header().Get("Content-Length"))
	files = make(map[string]string)
	for r := tar.NewReader(w.Body); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return w.Header().Get("Content-Disposition"), files
		}
		require.NoError(s.t, err)
		content, err := io.ReadAll(r)
		require.NoError(s.t, err)
		require.NotContains(s.t, files, header.Name)
		files[header.Name] = string(content)
		if hex, isBlob := strings.CutPrefix(header.Name, "blobs/sha256/"); isBlob {
			require.Equal(s.t, hex, digest.FromBytes(content).Encoded())
		}
	}
}

func TestDownloadHasOnePlatform(t *testing.T) {
	s := newSite(t)
	layers := [][]byte{[]byte("base"), []byte("app"), []byte("base")}
	image := func(p v1.Platform) v1.Descriptor {
		return s.image("shop/app", "ci", p, []string{"A", "B", "C"}, layers)
	}
	arm, intel := image(v1.Platform{OS: "linux", Architecture: "arm64"}), image(amd64)
	index := s.put("shop/app", registrytest.IndexOf(arm, intel), "ci", "1.0")
	path := func(d digest.Digest) string { return "blobs/sha256/" + d.Encoded() }

	name, files := s.download("shop/app:1.0?platform=linux/arm64")
	require.Equal(t, `attachment; filename="app_1.0_linux_arm64.tar"`, name)
	require.Len(t, files, 7)
	require.JSONEq(t, `{"imageLayoutVersion": "1.0.0"}`, files["oci-layout"])
	require.JSONEq(t, fmt.Sprintf(`{"schemaVersion": 2, "mediaType": %q, "manifests": [{"mediaType": %q, "digest": %q, "size": %d, "annotations":
		{"org.opencontainers.image.ref.name": %[5]q, "io.containerd.image.name": %[5]q}}]}`,
		v1.MediaTypeImageIndex, arm.MediaType, arm.Digest, arm.Size, "registry.example.com/shop/app:1.0"), files["index.json"])
	m := registrytest.Decode[v1.Manifest](t, files[path(arm.Digest)])
	require.Contains(t, files[path(m.Config.Digest)], "arm64")
	require.JSONEq(t, fmt.Sprintf(`[{"Config": %q, "RepoTags": ["registry.example.com/shop/app:1.0"], "Layers": [%q, %q, %[2]q]}]`,
		path(m.Config.Digest), path(m.Layers[0].Digest), path(m.Layers[1].Digest)), files["manifest.json"])

	name, files = s.download("shop/app@" + string(index.Digest))
	require.Equal(t, `attachment; filename="app_`+index.Digest.Encoded()[:12]+`_linux_amd64.tar"`, name)
	require.Contains(t, files, path(intel.Digest))
	require.NotContains(t, files["index.json"]+files["manifest.json"], "shop/app")

	page := s.expect(http.StatusOK, "/ui/image/shop/app:1.0?platform=linux/arm64")
	require.Contains(t, page, `data-copy="curl --fail --user token --output app_1.0_linux_arm64.tar &#39;https://registry.example.com/ui/download/shop/app:1.0?platform=linux/arm64&#39;"`)
	for _, reference := range []string{"shop/app:1.0?platform=linux/s390x", "shop/app:2", "shop/app", "shop/app:1.0%3Fa", "shop/app@sha256:1", "Shop:1"} {
		s.expect(http.StatusNotFound, "/ui/download/"+reference)
	}
}

func TestDownloadKeepsNamesText(t *testing.T) {
	s := newSite(t)
	odd := v1.Platform{OS: `"';$(id)`, Architecture: "../<b>:"}
	twin := odd
	twin.OSVersion = "2"
	first, second := s.image("app", "ci", odd, nil, nil), s.image("app", "ci", twin, nil, nil)
	s.put("app", registrytest.IndexOf(first), "ci", "odd")
	s.put("app", registrytest.IndexOf(first, second), "ci", "twins")
	s.people.viewer.Name = "o'neil"
	s.people.viewer.ByPassword = true

	name, _ := s.download("app:odd")
	require.Equal(t, `attachment; filename="app_odd______id__..__b__.tar"`, name)
	page := html.UnescapeString(s.expect(http.StatusOK, "/ui/image/app:odd"))
	require.Contains(t, page, `--user 'o'\''neil' --output app_odd______id__..__b__.tar 'https://registry.example.com/ui/download/app:odd?platform=%22%27%3B%24%28id%29/../%3Cb%3E%3A'`)
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:twins?platform="+string(second.Digest)), `&lt;b&gt;::2"`)
}

func TestOnlyLoadableImagesHaveADownload(t *testing.T) {
	s := newSite(t, hub{}.configure)
	config, layer := s.blob("app", []byte("{}"), v1.MediaTypeImageConfig), s.blob("app", []byte("layer"), v1.MediaTypeImageLayer)
	put := func(tag string, manifest any, algorithm digest.Algorithm) {
		content, err := json.Marshal(manifest)
		require.NoError(t, err)
		_, err = s.images.PutManifest(t.Context(), "app", images.PutManifest{Content: content, Digest: algorithm.FromBytes(content), Tags: []string{tag}, Imported: true})
		require.NoError(t, err, tag)
	}
	long := v1.Descriptor{MediaType: layer.MediaType, Digest: digest.SHA512.FromString("layer"), Size: layer.Size}
	_, err := s.images.PutBlob(t.Context(), "app", bytes.NewReader([]byte("layer")), long.Digest, "ci")
	require.NoError(t, err)
	chart, foreign := config, layer
	chart.MediaType = "application/vnd.cncf.helm.config.v1+json"
	foreign.MediaType = db.MediaTypeDockerForeign
	put("chart", registrytest.ManifestOf(chart, layer), digest.SHA256)
	put("foreign", registrytest.ManifestOf(config, foreign), digest.SHA256)
	put("long-layer", registrytest.ManifestOf(config, long), digest.SHA256)
	put("long", registrytest.ManifestOf(config, layer), digest.SHA512)
	plain := s.put("app", registrytest.ManifestOf(config), "ci", "plain")
	put("nested", registrytest.IndexOf(s.put("app", registrytest.IndexOf(plain), "ci")), digest.SHA256)
	s.image("docker.io/library/app", "ci", amd64, nil, nil, "1")

	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:plain"), "/ui/download/")
	for reference, reason := range map[string]string{
		"app:chart": "not a container image", "app:nested": "not a container image", "app:foreign": "foreign layers",
		"app:long-layer": "SHA-256", "app:long": "SHA-256", "docker.io/library/app:1": "in the cache",
	} {
		require.NotContains(t, s.expect(http.StatusOK, "/ui/image/"+reference), "/ui/download/", reference)
		require.Contains(t, s.expect(http.StatusConflict, "/ui/download/"+reference), reason)
	}
}
