package mirror_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// movingTag is a mirror of the tag app:stable, which moves upstream. It runs in a synctest bubble.
type movingTag struct {
	*testMirror
	upstream *origin
	network  *network
	store    *images.Store
	space    *mirrorcache.Cache
	name     string // Options.Name
	version  int
}

const checkInterval = time.Minute

func newMovingTag(t *testing.T, name string) *movingTag {
	upstream, _ := newStore(t, images.Options{})
	m := &movingTag{testMirror: &testMirror{t: t, url: "http://cache.example"}, upstream: newHandler(upstream), name: name}
	m.network = serveInMemory(t, m.upstream)
	rules := &policy.Rules{Retention: []policy.Retention{{Name: "untagged", Repositories: policy.Patterns{"**"}, Untagged: time.Hour}}}
	m.store, _ = newStore(t, images.Options{Rules: rules})
	imagestest.CollectedUntil(t, m.store.DB().Records(), time.Now())
	m.restart()
	t.Cleanup(func() { m.Close() })
	return m
}

// restart replaces the mirror by a new one on the same storage.
func (m *movingTag) restart() {
	if m.Mirror != nil {
		m.Close()
	}
	var err error
	m.Mirror, err = mirror.New(m.store, mirror.Options{
		Name: m.name, URL: "http://upstream.example", CheckInterval: checkInterval, Dial: m.network.dial, Space: m.space,
		Lookup: lookupInMemory,
	})
	require.NoError(m.t, err)
	m.client = &http.Client{Transport: within{api.New(m.Mirror, api.Options{Secret: []byte("a secret of the test that is long")})}}
}

// pushImage pushes the current version for one architecture, and tags it if tags are given.
func (m *movingTag) pushImage(architecture string, tags ...string) v1.Descriptor {
	config := fmt.Appendf(nil, `{"os":"linux","architecture":%q,"author":"%d"}`, architecture, m.version)
	d := m.put(registrytest.ManifestOf(
		m.upstream.blob(m.t, "app", config),
		m.upstream.blob(m.t, "app", []byte("base layer for "+architecture)),
		m.upstream.blob(m.t, "app", fmt.Appendf(nil, "layer %d for %s", m.version, architecture)),
	), tags...)
	d.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
	return d
}

// pushIndex points the tag to an index of the current version.
func (m *movingTag) pushIndex(architectures ...string) digest.Digest {
	index := registrytest.IndexOf()
	for _, a := range architectures {
		index.Manifests = append(index.Manifests, m.pushImage(a))
	}
	return m.put(index, "stable").Digest
}

func (m *movingTag) put(manifest any, tags ...string) v1.Descriptor {
	content, err := json.Marshal(manifest)
	require.NoError(m.t, err)
	return imagestest.PointTo(imagestest.Put(m.t, m.upstream.Store, "app", content, tags...))
}

// pull pulls the tag as a client without local layers does, and returns the tag's digest.
func (m *movingTag) pull(architecture string) (digest.Digest, error) {
	var doc struct {
		Manifests, Layers []v1.Descriptor
		Config            v1.Descriptor
	}
	get := func(path string) ([]byte, error) {
		a := m.do("GET", "app/"+path)
		if a.err == nil && a.StatusCode != http.StatusOK {
			a.err = fmt.Errorf("%s: status %d: %s", path, a.StatusCode, a.body)
		}
		return a.body, a.err
	}
	top, err := get("manifests/stable")
	if err != nil {
		return "", err
	}
	require.NoError(m.t, json.Unmarshal(top, &doc))
	if i := slices.IndexFunc(doc.Manifests, func(d v1.Descriptor) bool { return d.Platform.Architecture == architecture }); i >= 0 {
		child, err := get("manifests/" + string(doc.Manifests[i].Digest))
		if err != nil {
			return "", err
		}
		require.NoError(m.t, json.Unmarshal(child, &doc))
	}
	for _, b := range append(doc.Layers, doc.Config) {
		content, err := get("blobs/" + string(b.Digest))
		if err != nil {
			return "", err
		}
		require.Equal(m.t, b.Digest, digest.FromBytes(content))
		if b.Digest == doc.Config.Digest && !strings.Contains(string(content), architecture) {
			return "", fmt.Errorf("the image is not for %s", architecture)
		}
	}
	return digest.FromBytes(top), nil
}

func (m *movingTag) mustPull(architecture string, want digest.Digest) {
	m.t.Helper()
	got, err := m.pull(architecture)
	require.NoError(m.t, err)
	require.Equal(m.t, want, got)
}

// collectGarbage deletes untagged images and their layers.
func (m *movingTag) collectGarbage() {
	time.Sleep(72 * time.Hour)
	c := gc.New(m.store, gc.Options{})
	require.NoError(m.t, c.ApplyRetention(m.t.Context(), false, func(gc.Expired) {}))
	_, err := c.Run(m.t.Context(), gc.RunOptions{Now: true})
	require.NoError(m.t, err)
}

func hangs(_ http.ResponseWriter, r *http.Request) bool { <-r.Context().Done(); return true }

var outages = map[string]fault{
	"closed connections":  dropsConnection,
	"no response":         hangs,
	"503":                 respondsWith(http.StatusServiceUnavailable),
	"429 for layers":      on("/blobs/", respondsWith(http.StatusTooManyRequests, "Retry-After", "30")),
	"404 for layers":      on("/blobs/", respondsWith(http.StatusNotFound)),
	"no layers are sent":  on("/blobs/", on("GET", hangs)),
	"429 for the images":  on("/manifests/sha256:", respondsWith(http.StatusTooManyRequests)),
	"403 for layer reads": on("/blobs/", on("GET", respondsWith(http.StatusForbidden))),
}

// Once a tag has been pulled for a platform, it can be pulled for that platform after any sequence
// of events. While upstream works, clients get the image that the tag currently points to upstream.
func TestPulledTagSurvivesOutages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { randomHistory(t, seed) })
		})
	}
}

func randomHistory(t *testing.T, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 0))
	m := newMovingTag(t, []string{"", "upstream.example"}[seed%2])
	architectures, pulled := []string{"amd64"}, make(map[string]bool)
	current := m.pushImage("amd64", "stable").Digest
	newest := 0
	for range 60 {
		architecture := architectures[r.IntN(len(architectures))]
		switch event := r.IntN(16); {
		case event < 4:
			newest++
			if m.version = newest; r.IntN(4) == 0 {
				m.version = r.IntN(newest) // a rollback
			}
			if len(architectures) == 1 && r.IntN(3) > 0 {
				current = m.pushImage("amd64", "stable").Digest
			} else {
				architectures = []string{"amd64", "arm64", "s390x"}
				current = m.pushIndex(architectures...)
			}
			t.Log("the tag moves to version", m.version, "for", architectures)
			time.Sleep(time.Duration(r.IntN(3)) * checkInterval)
		case event < 7:
			method := []string{"HEAD", "GET"}[r.IntN(2)]
			t.Log(method, "of the manifest")
			m.do(method, "app/manifests/stable")
		case event < 9:
			name := slices.Sorted(maps.Keys(outages))[r.IntN(len(outages))]
			t.Log("outage:", name)
			m.upstream.setFault(outages[name])
		case event < 11:
			t.Log("upstream works; pull for", architecture)
			m.upstream.setFault(nil)
			time.Sleep(remote.MaxHeaderWait + 10*checkInterval) // A request that hangs looks like a busy upstream.
			m.mustPull(architecture, current)
			pulled[architecture] = true
		case event < 12:
			t.Log("restart")
			m.restart()
		case event < 13:
			t.Log("garbage collection")
			m.collectGarbage()
		default:
			t.Log("pull for", architecture)
			_, err := m.pull(architecture)
			if pulled[architecture] {
				require.NoError(t, err)
			}
			pulled[architecture] = err == nil
		}
	}
}

// The update of a tag downloads only the platforms that were in use.
func TestUpdateFetchesCachedPlatformsOnly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMovingTag(t, "")
		blobRequests := func() int {
			m.version++
			m.pushIndex("amd64", "arm64")
			time.Sleep(2 * checkInterval)
			m.upstream.takeRequests()
			m.do("HEAD", "app/manifests/stable")
			return strings.Count(strings.Join(m.upstream.takeRequests(), "\n"), "GET app/blobs/")
		}
		require.Zero(t, blobRequests())
		require.Zero(t, blobRequests(), "an image that nobody has pulled is not downloaded")
		m.mustPull("arm64", m.pushIndex("amd64", "arm64"))
		require.Equal(t, 2, blobRequests(), "the new layer and the configuration for arm64")
	})
}

// Clients fall back to another variant of their architecture, so the update of a tag must do the
// same.
func TestUpdateFollowsChangedVariant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMovingTag(t, "")
		var current digest.Digest
		for _, variant := range []string{"", "v7", "v6", ""} {
			m.version++
			image := m.pushImage("arm")
			image.Platform.Variant = variant
			first := current == ""
			current = m.put(registrytest.IndexOf(image), "stable").Digest
			if first {
				m.mustPull("arm", current)
			}
			time.Sleep(2 * checkInterval)
			m.do("HEAD", "app/manifests/stable")
			synctest.Wait()
			m.upstream.takeRequests()
			m.mustPull("arm", current)
			require.Empty(t, m.upstream.takeRequests(), "variant %q could not be pulled during an outage", variant)
		}
	})
}

// A client does not get an outdated image just because the new image takes long to download. If the
// download then fails, or the registry restarts, the previous image is still tagged.
func TestSlowUpdate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMovingTag(t, "")
		old := m.pushImage("amd64", "stable").Digest
		m.mustPull("amd64", old)
		next, _ := m.upstream.image(t, "app:stable", imagestest.Random(1000, 1))
		m.upstream.setFault(on("/blobs/", on("GET", func(w http.ResponseWriter, r *http.Request) bool {
			recorded := httptest.NewRecorder()
			m.upstream.registry.ServeHTTP(recorded, r)
			for _, b := range recorded.Body.Bytes() {
				select {
				case <-r.Context().Done():
					return true
				case <-time.After(300 * time.Millisecond):
				}
				_, _ = w.Write([]byte{b})
				w.(http.Flusher).Flush()
			}
			return true
		})))
		time.Sleep(2 * checkInterval)
		for range 4 { // with and without a new upstream check
			require.Equal(t, next, digest.FromBytes(m.do("GET", "app/manifests/stable").body))
			time.Sleep(checkInterval / 2)
		}
		m.upstream.setFault(dropsConnection)
		m.restart()
		m.mustPull("amd64", old)
	})
}

// If the new image does not fit into the cache, it is proxied and the previous image is kept.
func TestUpdateWithoutSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMovingTag(t, "upstream.example")
		m.space = mirrorcache.New(m.store, mirrorcache.Options{Space: 10_000})
		m.restart()
		old := m.pushImage("amd64", "stable").Digest
		m.mustPull("amd64", old)
		next, _ := m.upstream.image(t, "app:stable", imagestest.Random(20_000, 1), func(image *v1.Manifest) {
			image.Config = m.upstream.blob(t, "app", []byte(`{"architecture":"amd64"}`))
		})
		time.Sleep(2 * checkInterval)
		m.mustPull("amd64", next)
		m.mustPull("amd64", next)
		m.upstream.setFault(dropsConnection)
		m.mustPull("amd64", old)
	})
}
