//go:build full

package export

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	dockerManifest = "application/vnd.docker.distribution.manifest.v2+json"
	dockerList     = "application/vnd.docker.distribution.manifest.list.v2+json"
)

// distribution is registry:3 with its filesystem driver.
type distribution struct {
	t testing.TB
	*httptest.Server
	dir string
}

func startDistribution(t testing.TB) *distribution {
	t.Helper()
	logrus.SetOutput(io.Discard)
	dir := t.TempDir()
	config := &configuration.Configuration{Storage: configuration.Storage{
		"filesystem": {"rootdirectory": dir}, "delete": {"enabled": true}, "maintenance": {"uploadpurging": map[any]any{"enabled": false}},
	}}
	config.HTTP.Secret = "a secret of this test"
	app := handlers.NewApp(t.Context(), config)
	d := &distribution{t, httptest.NewServer(app), dir}
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		d.Close()
		require.NoError(t, app.Shutdown())
	})
	return d
}

func (d *distribution) do(method, path, mediaType, body string, status int) http.Header {
	d.t.Helper()
	return registrytest.New(d.t, d.URL).Expect(status, method, path, []byte(body), "Content-Type", mediaType).Header
}

func (d *distribution) blob(repository, content string, algorithm digest.Algorithm) v1.Descriptor {
	d.t.Helper()
	layer := registrytest.Layer(content)
	layer.Digest = algorithm.FromString(content)
	return registrytest.New(d.t, d.URL).PushBlob(repository, layer)
}

// manifest pushes a manifest under a tag. If the tag is empty, it pushes the manifest by digest.
func (d *distribution) manifest(repository, tag, mediaType string, m any) v1.Descriptor {
	d.t.Helper()
	content, err := json.MarshalIndent(m, "", "   ") // indented, as Docker writes manifests
	require.NoError(d.t, err)
	x := v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	if tag == "" {
		tag = string(x.Digest)
	}
	d.do("PUT", "/v2/"+repository+"/manifests/"+tag, mediaType, string(content), http.StatusCreated)
	return x
}

// Everything that registry:3 stores is imported unchanged: Docker and OCI images, indexes,
// signatures, untagged manifests, and other digest algorithms.
func TestImportDistribution(t *testing.T) {
	d := startDistribution(t)
	config, layer := d.blob("team/app", "{}", digest.SHA256), d.blob("team/app", "a layer", digest.SHA256)
	long := d.blob("team/app", "a layer with a long digest", digest.SHA512)
	docker := image(config, layer)
	docker.MediaType, docker.Config.MediaType = dockerManifest, "application/vnd.docker.container.image.v1+json"
	docker.Layers[0].MediaType = "application/vnd.docker.image.rootfs.diff.tar.gzip"
	first := d.manifest("team/app", "1.0", dockerManifest, docker)
	second := d.manifest("team/app", "", v1.MediaTypeImageManifest, image(config, layer, long))
	list := registrytest.IndexOf(first)
	list.MediaType = dockerList
	old := d.manifest("team/app", "list", dockerList, list)
	index := d.manifest("team/app", "latest", v1.MediaTypeImageIndex, registrytest.IndexOf(first, second))
	signature := image(config, d.blob("team/app", "a signature", digest.SHA256))
	signature.Subject = &index
	signed := d.manifest("team/app", "", v1.MediaTypeImageManifest, signature)
	overwritten := d.manifest("team/app", "moving", v1.MediaTypeImageManifest, image(config))
	now := d.manifest("team/app", "moving", v1.MediaTypeImageManifest, image(config, layer, layer))
	deleted := d.manifest("team/app", "deleted", v1.MediaTypeImageManifest, image(config, long))
	d.do("DELETE", "/v2/team/app/manifests/"+string(deleted.Digest), "", "", http.StatusAccepted)
	config = d.blob("other", "{}", digest.SHA256)
	d.manifest("other", "1.0", v1.MediaTypeImageManifest, image(config))

	for _, inside := range []string{"", "docker", "docker/registry/v2"} {
		target := registry(t)
		report := runImport(t, openSource(t, filepath.Join(d.dir, inside)), target, importer.Options{})
		require.Empty(t, report.Problems)
		all := contentsOf(t, target, second, signed, overwritten, deleted)
		require.Equal(t, []string{"other", "team/app"}, keys(all))
		of := all["team/app"]
		require.Equal(t, map[string]digest.Digest{"1.0": first.Digest, "latest": index.Digest, "list": old.Digest, "moving": now.Digest}, of.Tags)
		require.Equal(t, []digest.Digest{signed.Digest}, of.Manifests[index.Digest].Referrers)
		require.Equal(t, []digest.Digest{config.Digest, layer.Digest, long.Digest}, of.Manifests[second.Digest].Blobs)
		require.Equal(t, dockerManifest, of.Manifests[first.Digest].MediaType)
		require.Contains(t, of.Manifests, overwritten.Digest)
		require.NotContains(t, of.Manifests, deleted.Digest)

		out, again := filepath.Join(t.TempDir(), "images"), registry(t)
		runExport(t, target, out, ExportOptions{})
		require.Empty(t, runImport(t, openSource(t, out), again, importer.Options{}).Problems)
		require.Equal(t, all, contentsOf(t, again, second, signed, overwritten, deleted))
	}
}

// The import reports the defects that registry:2 may leave: schema 1 images, files emptied by a
// crash, tags of deleted manifests, and lost layers.
func TestImportDamagedDistribution(t *testing.T) {
	d := startDistribution(t)
	config := d.blob("app", "{}", digest.SHA256)
	good := d.manifest("app", "good", v1.MediaTypeImageManifest, image(config))
	lost := d.blob("app", "lost", digest.SHA256)
	d.manifest("app", "lost", v1.MediaTypeImageManifest, image(config, lost))
	d.manifest("app", "empty", v1.MediaTypeImageManifest, image(config, d.blob("app", "x", digest.SHA256)))
	dangling := d.manifest("app", "dangling", v1.MediaTypeImageManifest, image(config, d.blob("app", "y", digest.SHA256)))
	file := func(parts ...string) string {
		return filepath.Join(append([]string{d.dir, "docker/registry/v2"}, parts...)...)
	}
	link := func(x digest.Digest) string {
		return file("repositories/app/_manifests/revisions/sha256", x.Encoded(), "link")
	}
	data := func(x digest.Digest) string { return file("blobs/sha256", x.Encoded()[:2], x.Encoded(), "data") }
	require.NoError(t, os.Remove(data(lost.Digest)))
	require.NoError(t, os.Truncate(file("repositories/app/_manifests/tags/empty/current/link"), 0))
	require.NoError(t, os.Remove(link(dangling.Digest)))
	schema1 := `{"schemaVersion":1,"name":"app","tag":"old","fsLayers":[{"blobSum":"` + string(config.Digest) + `"}],"signatures":[]}`
	old := digest.FromString(schema1)
	for name, content := range map[string]string{
		data(old): schema1, link(old): string(old), file("repositories/app/_manifests/tags/old/current/link"): string(old),
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
	}

	target := registry(t)
	found := problems(runImport(t, openSource(t, d.dir), target, importer.Options{}))
	require.Equal(t, []string{"app:dangling", "app:empty", "app:lost", "app:old"}, keys(found))
	require.Contains(t, found["app:old"], "schema 1 is not supported")
	require.Contains(t, found["app:empty"], `invalid digest: ""`)
	require.Equal(t, map[string]digest.Digest{"good": good.Digest}, contentsOf(t, target)["app"].Tags)
}

// Storage written by registry 2.8.3 survives an import, an export, and another import unchanged.
func TestImportRegistry2(t *testing.T) {
	dir := t.TempDir()
	file, err := os.Open("testdata/registry-2.8.3.tar.gz")
	require.NoError(t, err)
	defer file.Close()
	z, err := gzip.NewReader(file)
	require.NoError(t, err)
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			require.NoError(t, os.MkdirAll(name, 0o755))
			continue
		}
		content, err := io.ReadAll(archive)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(name, content, 0o600))
	}

	s := registry(t)
	report := runImport(t, openSource(t, dir), s, importer.Options{})
	require.Empty(t, report.Problems)
	require.Equal(t, 8, report.Total.Manifests)
	all := contentsOf(t, s)
	require.Equal(t, []string{"library/tool", "team/app"}, keys(all))
	app := all["team/app"]
	require.Equal(t, []string{"1.0", "latest", "moving", "oci", "oci-index"}, keys(app.Tags))
	require.Equal(t, dockerList, app.Manifests[app.Tags["latest"]].MediaType)
	require.Equal(t, dockerManifest, app.Manifests[app.Tags["1.0"]].MediaType)

	out := filepath.Join(t.TempDir(), "images")
	runExport(t, s, out, ExportOptions{})
	again := registry(t)
	require.Equal(t, 8, runImport(t, openSource(t, out), again, importer.Options{}).Total.Manifests)
	require.Equal(t, all, contentsOf(t, again))
}

// A crash of Distribution may leave an empty link file. The affected manifest is reported, and all
// other manifests are imported.
func TestImportDamagedLinks(t *testing.T) {
	d := startDistribution(t)
	config := d.blob("app", "{}", digest.SHA256)
	good := d.manifest("app", "good", v1.MediaTypeImageManifest, image(config))
	bad := d.manifest("app", "bad", v1.MediaTypeImageManifest, image(config, d.blob("app", "a layer", digest.SHA256)))
	link := filepath.Join(d.dir, "docker/registry/v2/repositories/app/_manifests/revisions/sha256", bad.Digest.Encoded(), "link")
	require.NoError(t, os.Truncate(link, 0))

	target := registry(t)
	report := runImport(t, openSource(t, d.dir), target, importer.Options{})
	require.Contains(t, problems(report)["app:bad"], "the link to "+string(bad.Digest)+" in app is damaged")
	require.Equal(t, map[string]digest.Digest{"good": good.Digest}, contentsOf(t, target)["app"].Tags)
}
