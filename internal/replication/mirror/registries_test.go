package mirror_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// several is a registry that holds pushed images and mirrors several upstreams.
type several struct {
	*testMirror
	store      *images.Store
	registries *mirror.Registries
}

func newSeveral(t testing.TB, list ...mirror.Registry) *several {
	s, r := newRegistries(t, list...)
	return serveRegistries(t, s, r)
}

func serveRegistries(t testing.TB, s *images.Store, r *mirror.Registries) *several {
	for _, m := range r.Mirrors() {
		m.SetKnownTagTimeout(patientTimeout)
	}
	server := httptest.NewServer(api.New(r, api.Options{Secret: []byte("a secret of the test that is long")}))
	t.Cleanup(server.Close)
	return &several{&testMirror{Mirror: r.Mirrors()[0], t: t, url: server.URL, client: server.Client()}, s, r}
}

func newRegistries(t testing.TB, list ...mirror.Registry) (*images.Store, *mirror.Registries) {
	return newRegistriesOn(t, kvtest.NewMem(1), store.Options{ChunkSize: 1 << 20}, list...)
}

func newRegistriesOn(t testing.TB, groups *kvtest.Mem, opt store.Options, list ...mirror.Registry) (*images.Store, *mirror.Registries) {
	s := imagestest.Open(t, groups, opt, images.Options{})
	r, err := mirror.NewRegistries(s, list, "registry.example.com")
	require.NoError(t, err)
	t.Cleanup(r.Close)
	return s, r
}

// named mirrors an origin under a public name.
func named(name string, o *origin, change ...func(*mirror.Registry)) mirror.Registry {
	r := mirror.Registry{Options: mirror.Options{Name: name, URL: o.url, CheckInterval: time.Hour}}
	for _, f := range change {
		f(&r)
	}
	return r
}

// Images of different upstreams are kept apart, even if they have the same name. They are also kept
// apart from pushed images.
func TestSeveralRegistries(t *testing.T) {
	hub, quay := newOrigin(t), newOrigin(t)
	_, ofHub := hub.image(t, "library/app:1", []byte("of Docker Hub"))
	fromQuay, ofQuay := quay.image(t, "team/app:1", []byte("of Quay"))
	s := newSeveral(t, named("docker.io", hub, func(r *mirror.Registry) { r.Aliases = []string{"registry-1.docker.io"} }), named("quay.io", quay))
	own := &origin{Store: s.store}
	pushed, ofOwn := own.image(t, "team/app:1", []byte("pushed here"))

	s.gets("docker.io/library/app/blobs/"+string(ofHub.Digest), []byte("of Docker Hub"))
	s.gets("quay.io/team/app/blobs/"+string(ofQuay.Digest), []byte("of Quay"))
	s.gets("team/app/blobs/"+string(ofOwn.Digest), []byte("pushed here"))
	for query, want := range map[string]digest.Digest{
		"team/app/manifests/1":                             pushed,
		"quay.io/team/app/manifests/1":                     fromQuay,
		"team/app/manifests/1?ns=quay.io":                  fromQuay,
		"quay.io/team/app/manifests/1?ns=quay.io":          fromQuay, // BuildKit sends the registry in both the path and ns
		"team/app/manifests/1?ns=registry.example.com":     pushed,
		"team/app/manifests/1?ns=registry.example.com:443": pushed,
	} {
		a := s.do("GET", query)
		require.Equal(t, http.StatusOK, a.StatusCode, "%s: %s", query, a.body)
		require.Equal(t, string(want), a.Header.Get("Docker-Content-Digest"), query)
	}
	s.refused("team/app/manifests/1?ns=ghcr.io", http.StatusNotFound, "MANIFEST_UNKNOWN")
	s.refused("ghcr.io/team/app/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
	s.refused("app/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
	for _, o := range []*origin{hub, quay} {
		o.takeRequests()
		o.setFault(dropsConnection)
	}
	s.gets("quay.io/team/app/blobs/"+string(ofQuay.Digest), []byte("of Quay"))
	require.Equal(t, http.StatusOK, s.do("GET", "quay.io/team/app/manifests/1").StatusCode)
	require.NotContains(t, quay.takeRequests(), "HEAD team/app/manifests/1", "it was compared a moment ago")

	// A blob cached from one upstream is not served on behalf of another.
	s.refused("docker.io/library/other/blobs/"+string(ofQuay.Digest), http.StatusBadGateway, "UNAVAILABLE")
}

// For Docker Hub only, the configured list of repositories may omit the prefix library/, as the
// arguments of commands may.
func TestOfficialImages(t *testing.T) {
	hub, quay := newOrigin(t), newOrigin(t)
	for _, o := range []*origin{hub, quay} {
		o.image(t, "library/app:1", []byte("official"))
		o.image(t, "library/other:1", []byte("another"))
	}
	only := func(r *mirror.Registry) { r.Has = func(name string) bool { return name == "app" } }
	s := newSeveral(t, named("docker.io", hub, only), named("quay.io", quay, only))
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/library/app/manifests/1").StatusCode)
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/app/manifests/1").StatusCode)
	s.refused("docker.io/library/other/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
	s.refused("quay.io/library/app/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
}

// Pushes to mirrored names are refused, so that pushed images cannot pose as upstream images.
// Images pushed under such a name earlier are kept.
func TestPushesAndMirrors(t *testing.T) {
	hub := newOrigin(t)
	hub.image(t, "team/app:1", []byte("theirs"))
	s := newSeveral(t, named("docker.io", hub), named("quay.io", newOrigin(t), func(r *mirror.Registry) {
		r.Has = func(repository string) bool { return strings.HasPrefix(repository, "team/") }
	}))
	own := &origin{Store: s.store}
	before, layer := own.image(t, "docker.io/team/app:1", []byte("pushed before there was a mirror"))
	a := s.do("GET", "docker.io/team/app/manifests/1")
	require.Equal(t, string(before), a.Header.Get("Docker-Content-Digest"))
	s.gets("docker.io/team/app/blobs/"+string(layer.Digest), []byte("pushed before there was a mirror"))
	require.NotContains(t, hub.takeRequests(), "GET team/app/manifests/1")

	require.Equal(t, http.StatusForbidden, s.do("PUT", "docker.io/team/app/manifests/1").StatusCode)
	require.Equal(t, http.StatusForbidden, s.do("POST", "docker.io/team/app/blobs/uploads/?digest="+string(digest.FromString(""))).StatusCode)
	require.Equal(t, http.StatusForbidden, s.do("POST", "docker.io/team/app/blobs/uploads/").StatusCode, "before the client sends a layer")
	a = s.do("POST", "quay.io/other/app/blobs/uploads/?digest="+string(digest.FromString("")))
	require.Equal(t, http.StatusForbidden, a.StatusCode, "only team/ is mirrored, but clients ask for others as well")
	require.Contains(t, string(a.body), "quay.io: push under another name")
	for path, code := range map[string]string{"manifests/1": "MANIFEST_UNKNOWN", "tags/list": "NAME_UNKNOWN"} {
		a := s.refused("quay.io/other/app/"+path, http.StatusNotFound, code)
		require.Contains(t, string(a.body), "not among the repositories listed for quay.io in mirror.registries")
	}
	require.Equal(t, http.StatusCreated, s.do("POST", "other/app/blobs/uploads/?digest="+string(digest.FromString(""))).StatusCode)
}

// Repositories that only the mirror's credentials can read are not served to all clients.
func TestPrivateRepositories(t *testing.T) {
	hub := newOpenOrigin(t)
	image, layer := hub.image(t, "secret/app:1", []byte("a secret"))
	hub.image(t, "public/app:1", []byte("for all"))
	hub.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "/public/") || r.Header.Get("Authorization") == "Basic "+base64.StdEncoding.EncodeToString([]byte("user:password")) {
			return false
		}
		w.Header().Set("WWW-Authenticate", "Basic realm=test")
		w.WriteHeader(http.StatusUnauthorized)
		return true
	})
	login := func(private string) func(*mirror.Registry) {
		return func(r *mirror.Registry) {
			r.Credentials = func(context.Context, bool) (string, string, error) { return "user", "password", nil }
			r.Private = func(repository string) bool { return repository == private }
		}
	}
	s := newSeveral(t, named("docker.io", hub, login("")))
	s.refused("docker.io/secret/app/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN")
	s.refused("docker.io/secret/app/blobs/"+string(layer.Digest), http.StatusNotFound, "BLOB_UNKNOWN")
	s.refused("docker.io/secret/app/tags/list", http.StatusNotFound, "NAME_UNKNOWN")
	s.refused("secret/app/referrers/"+string(image)+"?ns=docker.io", http.StatusNotFound, "NAME_UNKNOWN") // the client falls back to Docker Hub
	a := s.do("GET", "docker.io/secret/app/referrers/"+string(image))
	require.Equal(t, http.StatusOK, a.StatusCode, "the specification excludes 404")
	require.Contains(t, string(a.body), `"manifests":[]`)
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/public/app/tags/list").StatusCode)
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/public/app/manifests/1").StatusCode)
	s = newSeveral(t, named("docker.io", hub, login("secret/app")))
	s.gets("docker.io/secret/app/blobs/"+string(layer.Digest), []byte("a secret"))
	require.Contains(t, string(s.do("GET", "docker.io/secret/app/tags/list").body), `"tags":["1"]`)
}

// Signatures are fetched with the image, so that it can be verified while upstream is unreachable.
func TestAttachments(t *testing.T) {
	hub := newOrigin(t)
	image, _ := hub.image(t, "team/app:1", []byte("app"))
	signature, blob := hub.image(t, "team/app", []byte("a signature"), func(m *v1.Manifest) {
		m.ArtifactType, m.Subject = "application/vnd.dev.sigstore.bundle.v0.3+json", &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: image, Size: 1}
	})
	s := newSeveral(t, named("docker.io", hub))
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/team/app/manifests/1").StatusCode)
	require.Eventually(t, func() bool {
		_, err := s.store.Blob(t.Context(), "docker.io/team/app", blob.Digest)
		return err == nil
	}, 20*time.Second, time.Millisecond)
	hub.setFault(dropsConnection)
	a := s.do("GET", "docker.io/team/app/referrers/"+string(image))
	require.Equal(t, http.StatusOK, a.StatusCode)
	require.Contains(t, string(a.body), string(signature))
	s.gets("docker.io/team/app/blobs/"+string(blob.Digest), []byte("a signature"))
}

// A referrer may contain malformed blob digests, and some servers answer every request with 200.
func TestAttachmentsWithWrongDigests(t *testing.T) {
	hub := newOrigin(t)
	image, _ := hub.image(t, "team/app:1", []byte("app"))
	odd := `{"schemaVersion":2,"config":{"digest":""},"layers":[{"digest":"odd"}]}`
	hub.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case strings.Contains(r.URL.Path, "/referrers/"):
			w.Header().Set("Content-Type", v1.MediaTypeImageIndex)
			_, _ = fmt.Fprintf(w, `{"schemaVersion":2,"manifests":[{"digest":%q}]}`, digest.FromString(odd))
		case strings.HasSuffix(r.URL.Path, string(digest.FromString(odd))):
			_, _ = io.WriteString(w, odd)
		case strings.Contains(r.URL.Path, "/blobs"):
			w.Header().Set("Content-Length", "0")
		default:
			return false
		}
		return true
	})
	s := newSeveral(t, named("docker.io", hub))
	require.Equal(t, http.StatusOK, s.do("GET", "docker.io/team/app/manifests/1").StatusCode)
	next := "GET team/app/manifests/" + strings.Replace(string(image), ":", "-", 1) + ".sig"
	require.Eventually(t, func() bool { return slices.Contains(hub.takeRequests(), next) }, 20*time.Second, time.Millisecond)
}

// A public upstream cannot redirect the mirror to private network addresses.
func TestPrivateAddresses(t *testing.T) {
	hub := newOpenOrigin(t)
	_, layer := hub.image(t, "team/app:1", []byte("app"))
	addresses := map[string]string{"hub.example": "198.51.100.1", "storage.example": "198.51.100.2", "inside.example": "10.0.0.1", "metadata.example": "169.254.169.254"}
	to := strings.TrimPrefix(hub.url, "http://")
	redirect := ""
	hub.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if redirect == "" || r.Host != "hub.example" || !strings.Contains(r.URL.Path, "/blobs/") {
			return false
		}
		http.Redirect(w, r, "http://"+redirect+r.URL.Path, http.StatusTemporaryRedirect)
		return true
	})
	var dialed []string
	s := newSeveral(t, mirror.Registry{Options: mirror.Options{
		Name: "hub.example", URL: "http://hub.example",
		Lookup: func(_ context.Context, _, host string) ([]netip.Addr, error) {
			if a, ok := addresses[host]; ok {
				return []netip.Addr{netip.MustParseAddr(a)}, nil
			}
			return nil, errors.New("no such host")
		},
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			dialed = append(dialed, address)
			return (&net.Dialer{}).DialContext(ctx, network, to) // every dial goes to the test's own server
		},
	}})
	for _, inside := range []string{"inside.example", "metadata.example", "127.0.0.1", "[::1]", "[::ffff:10.0.0.1]", "[64:ff9b::10.0.0.1]"} {
		redirect = inside
		require.Equal(t, http.StatusBadGateway, s.do("GET", "hub.example/team/app/blobs/"+string(layer.Digest)).StatusCode, inside)
	}
	for _, address := range dialed {
		require.Equal(t, "hub.example:80", address)
	}
	redirect = "storage.example"
	s.gets("hub.example/team/app/blobs/"+string(layer.Digest), []byte("app"))
	require.Contains(t, dialed, "198.51.100.2:80", "the checked address is the one that is dialed")
}

// A cross-repository mount accepts every repository name that works for a pull.
func TestMountsFromShortNames(t *testing.T) {
	hub := newOrigin(t)
	_, layer := hub.image(t, "library/alpine:3", []byte("a base"))
	s := newSeveral(t, named("docker.io", hub))
	s.gets("docker.io/library/alpine/blobs/"+string(layer.Digest), []byte("a base"))
	for i, from := range []string{"docker.io/library/alpine", "docker.io/alpine"} {
		repository := fmt.Sprintf("team/app%d", i)
		a := s.do("POST", repository+"/blobs/uploads/?mount="+string(layer.Digest)+"&from="+from)
		require.Equal(t, http.StatusCreated, a.StatusCode, "%s: %s", from, a.body)
		s.gets(repository+"/blobs/"+string(layer.Digest), []byte("a base"))
	}
}
