package mirror_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// platforms pushes a signed index with an image and an attestation for each platform. It returns
// the digests by platform, with the index under the key "".
func (o *origin) platforms(t testing.TB, name string, list ...string) map[string]digest.Digest {
	repository, tag, _ := strings.Cut(name, ":")
	all, err := mirror.ParsePlatforms(list)
	require.NoError(t, err)
	digests := make(map[string]digest.Digest)
	var entries []v1.Descriptor
	add := func(layer string, p *v1.Platform, about digest.Digest) digest.Digest {
		d, _ := o.image(t, repository, []byte(layer))
		m, err := o.Manifest(t.Context(), repository, d)
		require.NoError(t, err)
		entry := v1.Descriptor{MediaType: m.MediaType, Digest: d, Size: m.Size, Platform: p}
		if about != "" {
			entry.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": string(about)}
		}
		entries = append(entries, entry)
		return d
	}
	for i := range all {
		digests[list[i]] = add(name+" for "+list[i], &all[i], "")
		digests["attestation "+list[i]] = add("attestation of "+name+" for "+list[i], &v1.Platform{OS: "unknown", Architecture: "unknown"}, digests[list[i]])
	}
	put := imagestest.Put(t, o.Store, repository, imagestest.Index(t, entries...), tag)
	digests[""] = put.Digest
	digests["signature"], _ = o.image(t, repository, []byte("signature of "+name), func(m *v1.Manifest) {
		m.ArtifactType, m.Subject = "application/vnd.test", &v1.Descriptor{MediaType: v1.MediaTypeImageIndex, Digest: put.Digest, Size: put.Size}
	})
	return digests
}

// has reports whether a manifest is in the storage, with all of its blobs.
func (s *several) has(repository string, d digest.Digest) bool {
	m, err := s.store.Manifest(s.t.Context(), repository, d)
	if err != nil {
		return false
	}
	var parts v1.Manifest
	require.NoError(s.t, json.Unmarshal(m.Content, &parts))
	for _, l := range parts.Layers {
		if _, err := s.store.Blob(s.t.Context(), repository, l.Digest); err != nil {
			return false
		}
	}
	return true
}

// Prefetching stores some or all platforms of an image, with its attachments. The image can then be
// pulled while upstream is unreachable.
func TestPull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testPull)
}

func testPull(t *testing.T) {
	hub, s := virtualMirror(t, "docker.io")
	digests := hub.platforms(t, "library/app:1", "linux/amd64", "linux/arm64", "linux/arm/v7")
	pull := func(image string, platforms ...string) (mirror.Pulled, error) {
		i, err := mirror.ParseImage(image)
		require.NoError(t, err)
		p := mirror.Pull{ImageRef: i}
		p.Platforms, err = mirror.ParsePlatforms(platforms)
		require.NoError(t, err)
		var here, all int64
		p.Progress = func(n, of int64) {
			require.GreaterOrEqual(t, n, here)
			here, all = n, of
		}
		done, err := s.registries.Pull(t.Context(), p)
		synctest.Wait() // attachments are also fetched in the background
		if err == nil {
			require.Equal(t, done.Size, here)
			require.Equal(t, done.Size, all)
		}
		return done, err
	}
	expect := func(want ...string) {
		t.Helper()
		for name, d := range digests {
			require.Equal(t, strings.Contains(strings.Join(want, ","), name), s.has("docker.io/library/app", d), name)
		}
	}
	done, err := pull("docker.io/app:1", "linux/arm64/v8", "linux/arm")
	require.NoError(t, err)
	require.Equal(t, digests[""], done.Digest)
	require.Len(t, done.Manifests, 5)
	expect("attestation linux/arm64", "attestation linux/arm/v7", "signature")
	_, err = pull("docker.io/library/app:1", "linux/riscv64")
	require.EqualError(t, err, "there is no image for linux/riscv64; the available platforms are linux/amd64, linux/arm64, linux/arm/v7")
	_, err = pull("docker.io/library/app:1")
	require.NoError(t, err)
	expect("attestation linux/amd64", "attestation linux/arm64", "attestation linux/arm/v7", "signature")

	hub.takeRequests()
	_, err = pull("docker.io/library/app:1")
	require.NoError(t, err)
	for _, request := range hub.takeRequests() {
		require.False(t, strings.HasPrefix(request, "GET") && (strings.Contains(request, "/blobs/") || strings.Contains(request, "/manifests/sha256:")), request)
	}
	hub.setFault(dropsConnection)
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/library/app/manifests/1").StatusCode)
	require.Contains(t, string(s.do("GET", "docker.io/library/app/referrers/"+string(digests[""])).body), string(digests["signature"]))
	_, err = pull("docker.io/library/app:1")
	require.Error(t, err, "the tag cannot be revalidated")
	_, err = pull("docker.io/library/app@" + string(digests["linux/amd64"]))
	require.Error(t, err, "the image's signatures cannot be listed")
	hub.setFault(nil)
	s.ClearBackoffs()
	_, err = pull("docker.io/library/app:none")
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	_, err = pull("ghcr.io/library/app:1")
	require.ErrorContains(t, err, "ghcr.io/library/app is not mirrored")
	require.NoError(t, s.store.Block(t.Context(), denylist.Entry{Image: "docker.io/library/app"}))
	s.ReadBlocks()
	_, err = pull("docker.io/library/app:1")
	require.ErrorIs(t, err, images.ErrDenied)
}

// Configured images are fetched before any client requests them, and again when their tags move,
// even if other upstreams fail.
func TestPrefetch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var list []mirror.Registry
		var origins []*origin
		for _, name := range []string{"docker.io", "dead.example"} {
			store, _ := newStore(t, images.Options{})
			o := newHandler(store)
			n := serveInMemory(t, o)
			origins = append(origins, o)
			list = append(list, mirror.Registry{Options: mirror.Options{
				Name: name, URL: "http://" + name + ".example", CheckInterval: time.Minute, Dial: n.dial,
				Lookup: lookupInMemory,
			}})
		}
		store, r := newRegistries(t, list...)
		s := &several{testMirror: &testMirror{t: t}, store: store}
		origins[1].setFault(func(_ http.ResponseWriter, r *http.Request) bool { <-r.Context().Done(); return true })
		before := origins[0].platforms(t, "library/app:latest", "linux/amd64", "linux/arm64")
		platforms, err := mirror.ParsePlatforms([]string{"linux/amd64"})
		require.NoError(t, err)
		var pulls []mirror.Pull
		for _, name := range []string{"dead.example/app", "docker.io/app", "docker.io/library/none:1"} {
			i, err := mirror.ParseImage(name)
			require.NoError(t, err)
			pulls = append(pulls, mirror.Pull{ImageRef: i, Platforms: platforms})
		}
		require.NoError(t, r.Prefetch(pulls))
		time.Sleep(time.Minute)
		require.True(t, s.has("docker.io/library/app", before["linux/amd64"]))
		require.False(t, s.has("docker.io/library/app", before["linux/arm64"]))
		for range 3 {
			now := origins[0].platforms(t, fmt.Sprintf("library/app:%d", time.Now().Unix()), "linux/amd64")
			m, err := origins[0].Manifest(t.Context(), "library/app", now[""])
			require.NoError(t, err)
			_, err = origins[0].PutManifest(t.Context(), "library/app", images.PutManifest{Content: m.Content, Tags: []string{"latest"}})
			require.NoError(t, err)
			time.Sleep(10 * time.Minute)
			require.True(t, s.has("docker.io/library/app", now["linux/amd64"]))
			require.True(t, s.has("docker.io/library/app", now["signature"]))
		}
		origins[0].takeRequests()
		time.Sleep(time.Hour)
		require.Less(t, len(origins[0].takeRequests()), 150)
	})
}

func TestParseImage(t *testing.T) {
	d := string(digest.FromString(""))
	for _, good := range []string{"docker.io/library/alpine", "docker.io/alpine:3", "quay.io/a/b@" + d, "quay.io/a/b:1@" + d} {
		i, err := mirror.ParseImage(good)
		require.NoError(t, err)
		require.Equal(t, good, i.String())
	}
	for _, bad := range []string{"", ":", "@", "docker.io/Alpine", "docker.io/alpine:", "docker.io/alpine:a b", "docker.io/alpine@sha256:1", "docker.io/alpine@", "https://docker.io/alpine"} {
		_, err := mirror.ParseImage(bad)
		require.Error(t, err, bad)
	}
	_, err := mirror.ParseImage("https://docker.io/library/alpine:3")
	require.ErrorContains(t, err, "omit https://; write docker.io/library/alpine:3")
	_, err = mirror.ParseImage("localhost:5000/docker.io/library/alpine:3")
	require.ErrorContains(t, err, "omit the address of the registry; write docker.io/library/alpine:3")
	for given, want := range map[string]v1.Platform{
		"linux/x86_64": {OS: "linux", Architecture: "amd64"}, "Linux/AMD64": {OS: "linux", Architecture: "amd64"}, "linux/aarch64": {OS: "linux", Architecture: "arm64"},
		"linux/armhf": {OS: "linux", Architecture: "arm", Variant: "v7"}, "linux/arm/v6": {OS: "linux", Architecture: "arm", Variant: "v6"},
	} {
		platforms, err := mirror.ParsePlatforms([]string{given})
		require.NoError(t, err)
		require.Equal(t, []v1.Platform{want}, platforms, given)
	}
	for _, bad := range []string{"", "linux", "linux/", "/amd64", "linux/arm/v7/x", "linux//v7"} {
		_, err := mirror.ParsePlatforms([]string{bad})
		require.Error(t, err, bad)
	}
}
