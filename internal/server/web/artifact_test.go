package web

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// An image's platform comes from its configuration. In an index, each entry states the platform of
// its image, but an entry may also omit the platform.
func TestPlatforms(t *testing.T) {
	s := newSite(t)
	armv7 := v1.Platform{OS: "linux", Architecture: "arm", Variant: "v7"}
	image := s.image("app", "ci", armv7, []string{"RUN"}, [][]byte{[]byte("one")}, "image")
	other := s.image("app", "ci", arm64, []string{"RUN"}, [][]byte{[]byte("two")})
	image.Platform = nil
	s.put("app", registrytest.IndexOf(image, other), "ci", "index")
	s.image("app", "ci", v1.Platform{OS: strings.Repeat("x", 1000), Architecture: "y"}, []string{"RUN"}, [][]byte{[]byte("three")}, "nonsense")
	var list RepositoryPage
	s.view("/ui/repository/app?sort=version", &list)
	got := make(map[string][]string)
	for _, l := range list.Images {
		got[l.Tag] = l.Platforms
	}
	require.Equal(t, map[string][]string{"image": {"linux/arm/v7"}, "index": {"linux/arm/v7", "linux/arm64"}, "nonsense": nil}, got)

	for path, want := range map[string]string{"app:image": "linux/arm/v7", "app:index": "linux/arm/v7", "app:index?platform=linux/arm64": "linux/arm64", "app:nonsense": ""} {
		var v Image
		s.view("/ui/image/"+path, &v)
		require.Equal(t, want, v.Platform, path)
	}
	_, body := s.get("/ui/image/app:image")
	require.Contains(t, body, "<b>linux/arm/v7</b> <span>platform</span>")
}

// BuildKit's attestations in an index are shown as attached to their image. An artifact's page
// shows its types and its subject.
func TestAttachedInIndex(t *testing.T) {
	s := newSite(t)
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")})
	other := s.image("app", "ci", arm64, []string{"RUN"}, [][]byte{[]byte("two")})
	statement := s.blob("app", []byte(`{"predicateType":"https://slsa.dev/provenance/v1"}`), "application/vnd.in-toto+json")
	provenance := s.put("app", s.manifestWith(`{"os":"unknown"}`, statement), "ci")
	provenance.Platform = &v1.Platform{OS: "unknown", Architecture: "unknown"}
	provenance.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": string(image.Digest)}
	index := s.put("app", registrytest.IndexOf(image, other, provenance), "ci", "1")
	var v Image
	s.view("/ui/image/app:1", &v)
	require.Len(t, v.Attached, 1)
	require.Equal(t, provenance.Digest, v.Attached[0].Digest)
	require.Equal(t, label.Attestation, v.Attached[0].Kind)
	v = Image{}
	s.view("/ui/image/app:1?platform=linux/arm64", &v)
	require.Empty(t, v.Attached)

	sbom := s.refer("app", index, "application/spdx+json", "{}")
	v = Image{}
	s.view("/ui/image/app@"+string(sbom.Digest), &v)
	require.Equal(t, index.Digest, v.Subject)
	require.Equal(t, "application/spdx+json", v.ArtifactType)
	require.Equal(t, "application/spdx+json", v.Layers[0].MediaType)
	_, body := s.get("/ui/image/app@" + string(sbom.Digest))
	require.Contains(t, body, `<a href="/ui/image/app@`+string(index.Digest)+`">`)
}

// An artifact's files can be downloaded, and are never executed by the browser.
func TestDownload(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Images = largeBlob{o.Images, digest.FromString("large")} })
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "1")
	const content = `<script>alert(1)</script>`
	sbom := s.refer("app", image, "application/spdx+json", content)
	_, body := s.get("/ui/image/app@" + string(sbom.Digest))
	_, link, _ := strings.Cut(body, `<a href="/ui/file/`)
	link, _, _ = strings.Cut(link, `"`)
	w := registrytest.Record(s.handler, http.MethodGet, "/ui/file/"+link, nil)
	require.Equal(t, http.StatusOK, w.Code)
	require.Equal(t, content, w.Body.String())
	require.Equal(t, "attachment", w.Header().Get("Content-Disposition"))
	require.Equal(t, "application/octet-stream", w.Header().Get("Content-Type"))
	require.Equal(t, "nosniff", w.Header().Get("X-Content-Type-Options"))
	_, body = s.get("/ui/image/app:1")
	require.NotContains(t, body, "/ui/file/app@"+string(digest.FromString("one")), "layers are for clients")

	large := s.blob("app", []byte("large"), "application/octet-stream")
	s.expect(http.StatusForbidden, "/ui/file/app@"+string(large.Digest))
	for _, path := range []string{"app", "app@x", "app@sha256:" + strings.Repeat("0", 64), "none@" + string(large.Digest)} {
		s.expect(http.StatusNotFound, "/ui/file/"+path)
	}
	s.people.viewer.May = func(string, string) bool { return false }
	s.expect(http.StatusNotFound, "/ui/file/"+link)
}

// An artifact that is not an image shows its kind and the names of its files.
func TestKinds(t *testing.T) {
	s := newSite(t)
	for config, want := range map[string]string{
		"application/vnd.kitops.modelkit.config.v1+json": label.Model,
		"application/vnd.wasm.config.v0+json":            label.Module, "application/vnd.cncf.model.config.v1+json": label.Model,
		"application/vnd.docker.ai.model.config.v0.1+json": label.Model, "application/vnd.cncf.helm.config.v1+json": label.Chart, "application/vnd.example+json": label.Artifact,
	} {
		layer := s.blob("app", []byte("a file"), "application/octet-stream")
		layer.Annotations = map[string]string{"org.cncf.model.filepath": "weights.gguf"}
		m := registrytest.ManifestOf(s.blob("app", []byte("{}"), config), layer)
		m.Annotations = map[string]string{v1.AnnotationDescription: "It is a " + want}
		s.put("app", m, "ci", "1")
		var v Image
		s.view("/ui/image/app:1", &v)
		require.Equal(t, want, v.Kind)
		require.Equal(t, "weights.gguf", v.Layers[0].Command)
		var list RepositoryPage
		s.view("/ui/repository/app", &list)
		require.Equal(t, "It is a "+want, list.Description)
	}
}

// The page of an AI model shows what is needed to run the model, in the same place for both model
// formats.
func TestModel(t *testing.T) {
	s := newSite(t)
	for config, content := range map[string]string{
		"application/vnd.cncf.model.config.v1+json":        `{"descriptor":{"name":"tiny"},"config":{"architecture":"transformer","format":"gguf","paramSize":"1.5b","quantization":"Q4_0"},"modelfs":{"type":"layers"}}`,
		"application/vnd.docker.ai.model.config.v0.1+json": `{"config":{"format":"gguf","quantization":"Q4_0","parameters":"1.5b","architecture":"transformer","size":"256.35 MiB"},"rootfs":{}}`,
	} {
		weights := s.blob("ai", []byte("weights"), "application/vnd.docker.ai.gguf.v3")
		s.put("ai", registrytest.ManifestOf(s.blob("ai", []byte(content), config), weights), "ci", "1")
		var v Image
		s.view("/ui/image/ai:1", &v)
		require.Equal(t, []inspect.Field{{Name: "Architecture", Value: "transformer"}, {Name: "Parameters", Value: "1.5b"}, {Name: "Quantization", Value: "Q4_0"}, {Name: "Format", Value: "gguf"}}, v.Config, config)
	}
}

// Reproducible builds have no creation date, or a placeholder from long before container images
// existed.
func TestBuilt(t *testing.T) {
	for _, created := range []time.Time{{}, time.Unix(0, 0), time.Date(1980, 1, 1, 0, 0, 1, 0, time.UTC)} {
		require.Empty(t, inspect.ConfigFields(&inspect.Config{Image: v1.Image{Created: &created}}))
	}
	created := time.Date(2026, 12, 22, 7, 30, 0, 0, time.UTC)
	require.Equal(t, []inspect.Field{{Name: "Built", Value: "22 December 2026, 07:30 UTC"}}, inspect.ConfigFields(&inspect.Config{Image: v1.Image{Created: &created}}))
}

// largeBlob is a storage that reports one of its blobs as too large for a download.
type largeBlob struct {
	Images
	digest digest.Digest
}

func (l largeBlob) Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	blob, err := l.Images.Blob(ctx, repository, d)
	if err == nil && d == l.digest {
		blob.Size = maxFile + 1
	}
	return blob, err
}

func TestCachesAndMetadataDoNotStandForTheirRepository(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "release")
	for tag, m := range map[string]registrytest.Manifest{"buildpacks": registrytest.BuildpacksCache(), "artifacthub.io": registrytest.ArtifactHubMetadata()} {
		for _, blob := range m.Blobs {
			s.blob("app", blob.Content, blob.MediaType)
		}
		s.put("app", registrytest.Decode[v1.Manifest](t, m.Content), "ci", tag)
	}
	layer := s.blob("app", []byte("one"), v1.MediaTypeImageLayer)
	config := s.blob("app", []byte(`{"layers":[]}`), "application/vnd.buildkit.cacheconfig.v0")
	s.put("app", registrytest.ManifestOf(config, layer), "ci", "cache")
	s.put("app", registrytest.IndexOf(layer, config), "ci", "cache-as-index")

	_, list := s.get("/ui/")
	require.Contains(t, list, ">release</code>")
	require.NotContains(t, list, label.BuildCache)
	var page RepositoryPage
	s.view("/ui/repository/app", &page)
	require.Equal(t, "docker pull registry.example.com/app:release", page.Command)
	for _, cache := range page.Images[:2] {
		require.Equal(t, label.BuildCache, cache.Kind)
		require.Equal(t, layer.Size+config.Size, cache.Bytes)
		var v Image
		s.view("/ui/image/app:"+cache.Tag, &v)
		require.Empty(t, v.Notices)
	}
}

func TestIndexShowsOnlyItsOwnProvenance(t *testing.T) {
	s := newSite(t)
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")})
	s.refer("app", image, images.TypeBuildKitAttestation, "another build")
	sbom := s.refer("app", image, "application/spdx+json", "{}")
	own := s.refer("app", image, images.TypeBuildKitAttestation, "this build")
	own.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": string(image.Digest)}
	s.put("app", registrytest.IndexOf(image, own), "ci", "release")

	var index, platform Image
	s.view("/ui/image/app:release", &index)
	require.Len(t, index.Attached, 2)
	require.ElementsMatch(t, []digest.Digest{own.Digest, sbom.Digest}, []digest.Digest{index.Attached[0].Digest, index.Attached[1].Digest})
	s.view("/ui/image/app@"+string(image.Digest), &platform)
	require.Len(t, platform.Attached, 3)

	for i := range inspect.MaxAttached {
		s.refer("app", image, images.TypeBuildKitAttestation, fmt.Sprint("rebuild ", i))
	}
	var later Image
	s.view("/ui/image/app:release", &later)
	require.Equal(t, index.Attached, later.Attached)
	require.Equal(t, index.Notices, later.Notices, "other builds do not count toward the limit")
}
