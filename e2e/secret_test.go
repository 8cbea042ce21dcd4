//go:build e2e

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// leakedFile is a history of builds that have copied a file with a password.
type leakedFile struct {
	t      *testing.T
	source *process
	store  []string // Buildah's local storage
	dir    string   // the build context
	layers map[digest.Digest][]byte
}

func (l *leakedFile) buildah(args ...string) (string, error) {
	return command(l.t, nil, "buildah", append(append([]string{}, l.store...), args...)...)
}

func (l *leakedFile) push(image string) error {
	_, err := l.buildah("push", "--tls-verify=false", l.source.addr+"/"+image)
	return err
}

// build builds and pushes an image, with a registry cache.
func (l *leakedFile) build(image, from string, steps ...string) {
	filetest.Write(l.t, filepath.Join(l.dir, "code"), rand.Text())
	filetest.Write(l.t, filepath.Join(l.dir, "Dockerfile"), "FROM "+from+"\n"+strings.Join(steps, "\n"))
	_, err := l.buildah("build", "--layers", "--isolation", "chroot", "--tls-verify=false", "--cache-to", l.source.addr+"/shop/app/cache", "-t", l.source.addr+"/"+image, l.dir)
	require.NoError(l.t, err)
	require.NoError(l.t, l.push(image))
}

// noteLayers notes that all layers of an image have the file, except for its base.
func (l *leakedFile) noteLayers(repository, tag string) {
	api := l.source.api(l.t).With("Accept", v1.MediaTypeImageManifest)
	m := registrytest.Decode[v1.Manifest](l.t, api.Expect(http.StatusOK, "GET", "/v2/"+repository+"/manifests/"+tag, nil).Content)
	for _, layer := range m.Layers[1:] {
		l.layers[layer.Digest] = api.Expect(http.StatusOK, "GET", "/v2/"+repository+"/blobs/"+string(layer.Digest), nil).Content
	}
}

// countIn returns how many of the layers the files in a directory have.
func (l *leakedFile) countIn(dir string) int {
	found := make(map[digest.Digest]bool)
	require.NoError(l.t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) { // The server is running.
			return nil
		}
		for d, layer := range l.layers {
			if bytes.Contains(content, layer) {
				found[d] = true
			}
		}
		return err
	}))
	return len(found)
}

// TestPurgeOfASecret follows "Purge a secret" in the guide.
func TestPurgeOfASecret(t *testing.T) {
	t.Parallel()
	s3, data, followerData := startMinIO(t), t.TempDir(), t.TempDir()
	env := s3.env(s3.writer)
	source := startWith(t, env, registryLine, "serve", "--data", data, "--listen", "127.0.0.1:0", "--bucket", bucketURL)
	l := &leakedFile{t: t, source: source, store: containersStore(t), dir: t.TempDir(), layers: make(map[digest.Digest][]byte)}
	filetest.Write(t, filepath.Join(l.dir, ".env"), "password=s3cr3t"+rand.Text())
	l.build("base/os:1", "scratch", "COPY code /os")
	base := source.addr + "/base/os:1"
	for i := range 8 {
		tag := fmt.Sprint("1.", i)
		l.build("shop/app:"+tag, base, "COPY code .env /app/", "COPY code .env /b/", "COPY code .env /c/", "COPY code .env /d/", "COPY code .env /e/")
		l.noteLayers("shop/app", tag)
	}
	require.Len(t, l.layers, 40)
	l.build("shop/worker:1", source.addr+"/shop/app:1.2", "COPY code /worker")
	l.build("shop/app:clean", base, "COPY code /app/")
	l.build("shop/app:old", base, "COPY code /app/")
	recompressed := "oci:" + t.TempDir() // A direct push would mount the original layers instead.
	_, err := l.buildah("push", "--compression-format", "zstd", source.addr+"/shop/app:1.3", recompressed)
	require.NoError(t, err)
	must(t, nil, "skopeo", "copy", "--preserve-digests", "--dest-tls-verify=false", recompressed, "docker://"+source.addr+"/prod/app:1")
	l.noteLayers("prod/app", "1")
	require.Len(t, l.layers, 45)

	config := writeConfig(t, "embedded: "+followerData)
	filetest.Write(t, config, filetest.Read(t, config)+fmt.Sprintf("follow: [{name: hq, url: %q, repositories: ['**'], check: 10s}]\n", source.url("")))
	follower := serve(t, "--config", config)
	awaitStatus := func(path string, status int) {
		require.Eventually(t, func() bool { return follower.api(t).Status("GET", path) == status }, time.Minute, 100*time.Millisecond, path)
	}
	for d := range l.layers {
		for _, repository := range []string{"shop/app", "prod/app"} {
			if path := "/v2/" + repository + "/blobs/" + string(d); source.api(t).Status("GET", path) == http.StatusOK {
				awaitStatus(path, http.StatusOK)
			}
		}
	}
	run := func(line string, where ...string) string {
		return must(t, env, "elliptics-registry", append(strings.Fields(line), where...)...)
	}
	run("bucket sync", "--data", data)
	run("rm " + source.url("") + " shop/app:1.0 shop/app:1.1 shop/app:old")
	require.Equal(t, len(l.layers), l.countIn(data))
	require.Equal(t, len(l.layers), l.countIn(s3.download(t)))

	page := filetest.Read(t, filepath.Join("../docs", everydayPage))
	_, section, _ := strings.Cut(page, "## Purge a secret")
	steps := regexp.MustCompile(`(?m)^ +# elliptics-registry (.*)`).FindAllStringSubmatch(section, -1)
	require.Len(t, steps, 3)
	blockAndPurge := func(adapt *strings.Replacer, where ...string) {
		block := regexp.MustCompile(`purge --blocked (\S+)`).FindStringSubmatch(run(steps[0][1], where...))[1]
		run(adapt.Replace(strings.Replace(steps[1][1], "sha256:5d41…", block, 1)), where...)
	}
	blockAndPurge(strings.NewReplacer(), "--data", data)
	require.Zero(t, l.countIn(s3.download(t)))
	for d := range l.layers {
		for _, repository := range []string{"shop/app", "shop/app/cache", "shop/worker", "prod/app"} {
			path := "/v2/" + repository + "/blobs/" + string(d)
			require.Eventually(t, func() bool { return follower.api(t).Status("GET", path) != http.StatusOK }, time.Minute, 100*time.Millisecond, path)
		}
	}
	run("undelete " + source.url("") + " shop/app:old")
	blockAndPurge(strings.NewReplacer("--backups", ""), "--config", config)

	run(steps[2][1], "--data", data)
	run(steps[2][1], "--config", config)
	require.Zero(t, l.countIn(data))
	require.Zero(t, l.countIn(followerData))
	require.ErrorContains(t, l.push("shop/app:1.4"), "INC-18")
	run(steps[2][1], "--data", data) // The refused push has uploaded the layers again.
	require.Zero(t, l.countIn(data))
	for _, p := range []*process{source, follower} {
		for _, image := range []string{"base/os:1", "shop/app:clean", "shop/app:old"} {
			must(t, nil, "skopeo", "copy", "--src-tls-verify=false", "docker://"+p.addr+"/"+image, "dir:"+t.TempDir())
		}
	}
}

// pushLeak pushes an image with a password and a clean one, and returns the latter and the layer.
func pushLeak(api registrytest.Client) (clean registrytest.Manifest, secret registrytest.Blob) {
	base := registrytest.Layer(registrytest.Tar("os", "linux"))
	secret = registrytest.Layer(registrytest.Tar(".env", "password=s3cr3t"))
	api.Push("app", registrytest.ImageFor("amd64", base, secret), "leak")
	return api.Push("app", registrytest.ImageFor("amd64", base), "clean"), secret
}

func TestPurgeFailsWhileTheBucketHasAVersion(t *testing.T) {
	t.Parallel()
	s3, data := startMinIO(t), t.TempDir()
	admin, env := s3.client(t, s3.permanent), s3.env(s3.writer)
	require.NoError(t, admin.EnableVersioning(t.Context(), bucketName))
	p := startWith(t, env, registryLine, "serve", "--data", data, "--listen", "127.0.0.1:0", "--bucket", bucketURL)
	_, secret := pushLeak(p.api(t))
	must(t, env, "elliptics-registry", "bucket", "sync", "--data", data)
	p.stop()
	must(t, env, "elliptics-registry", "block", "add", string(secret.Digest), "--reason", "INC-18", "--yes", "--data", data)
	purge := []string{"purge", "--blocked", string(secret.Digest), "--backups", "--yes", "--data", data}
	for range 2 {
		out, err := command(t, env, "elliptics-registry", purge...)
		require.Equal(t, 1, exitStatus(err), out)
		require.Contains(t, out, "the bucket has versioning")
	}
	for o := range admin.ListObjectsIter(t.Context(), bucketName, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		require.NoError(t, o.Err)
		if !o.IsLatest { // as a lifecycle rule does
			require.NoError(t, admin.RemoveObject(t.Context(), bucketName, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}))
		}
	}
	must(t, env, "elliptics-registry", purge...)
}

func TestPurgeOfABlockOnSeveralMachines(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, string, uint64) *testbed{"cluster": startFormed, "groups": startTestbed} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := start(t, "elliptics-registry", 0)
			clean, secret := pushLeak(w.registries[0].api(t))
			w.mustToolOn(1, "block", "add", "app:leak", "--file", "/.env", "--reason", "INC-18", "--yes")
			for _, m := range w.registries {
				awaitHTTP(t, m.url("/v2/app/blobs/"+string(secret.Digest)), http.StatusForbidden)
			}
			var report struct{ Gone []digest.Digest }
			require.NoError(t, json.Unmarshal([]byte(w.mustToolOn(2, "purge", "--blocked", string(secret.Digest), "--yes", "--json")), &report))
			require.Contains(t, report.Gone, secret.Digest)
			w.mustTool("block", "rm", string(secret.Digest))
			for _, m := range w.registries {
				awaitHTTP(t, m.url("/v2/app/blobs/"+string(secret.Digest)), http.StatusNotFound)
				m.api(t).Pull("app", "clean", clean)
			}
			w.mustTool("fsck")
		})
	}
}

func TestPreviousReleaseRefusesTheImagesOfABlockedLayer(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	p := serve(t, "--data", data)
	clean, secret := pushLeak(p.api(t))
	p.stop()
	requireStatus := func(status int) {
		old := startProgram(t, previous, nil, registryLine, "serve", "--data", data, "--listen", "127.0.0.1:0")
		defer old.stop()
		old.api(t).Expect(status, "GET", "/v2/app/manifests/leak", nil)
		old.api(t).Pull("app", "clean", clean)
	}
	must(t, nil, "elliptics-registry", "block", "add", "app:leak", "--file", "/.env", "--reason", "INC-18", "--yes", "--data", data)
	requireStatus(http.StatusForbidden)
	must(t, nil, "elliptics-registry", "purge", "--blocked", string(secret.Digest), "--yes", "--data", data)
	requireStatus(http.StatusNotFound)
}
