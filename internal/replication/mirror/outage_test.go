package mirror_test

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/pipetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// network connects clients to a server that can be down.
type network struct {
	pipes   *pipetest.Listener
	mu      sync.Mutex
	refuses bool        // whether the server is down
	refused []time.Time // when connections were refused
}

// serveInMemory starts a server that is reachable through the returned network.
func serveInMemory(t testing.TB, h http.Handler) *network {
	n := &network{pipes: pipetest.Listen()}
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(n.pipes) }()
	t.Cleanup(func() { require.NoError(t, server.Close()) })
	return n
}

func (n *network) dial(ctx context.Context, protocol, address string) (net.Conn, error) {
	if n.isDown() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	return n.pipes.Dial(ctx, protocol, address)
}

// isDown reports whether the server is down, and records the attempt.
func (n *network) isDown() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.refuses {
		n.refused = append(n.refused, time.Now())
	}
	return n.refuses
}

func (n *network) refuse(on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refuses = on
}

// within is an HTTP transport that calls a handler directly, without a network.
type within struct{ http.Handler }

func (h within) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}

// All upstreams are down for a day, each in a different way. Everything pulled earlier is still
// served, and upstream is queried at most once a minute for each object.
func TestADayWithoutUpstreams(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		names := []string{"docker.io", "ghcr.io", "quay.io"}
		networks, origins := make(map[string]*network), make(map[string]*origin)
		var list []mirror.Registry
		for _, name := range names {
			store, _ := newStore(t, images.Options{})
			o := newHandler(store)
			n := serveInMemory(t, o)
			networks[name], origins[name] = n, o
			list = append(list, mirror.Registry{Options: mirror.Options{
				Name: name, URL: "http://" + name + ".example", CheckInterval: time.Minute, Dial: n.dial,
				Lookup: lookupInMemory,
			}})
		}
		_, r := newRegistries(t, list...)
		m := &testMirror{t: t, url: "http://cache.example", client: &http.Client{Transport: within{api.New(r, api.Options{Secret: []byte("a secret of the test that is long")})}}}

		type pulled struct {
			path string
			want digest.Digest // empty for a list that must contain the signature
			has  string
		}
		var all []pulled
		for _, name := range names {
			o := origins[name]
			layer := []byte("layer of " + name)
			image, l := o.image(t, "team/app:1", layer)
			signature, s := o.image(t, "team/app", append(layer, "signature"...), func(m *v1.Manifest) {
				m.ArtifactType, m.Subject = "application/vnd.test", &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: image, Size: 1}
			})
			at := name + "/team/app/"
			all = append(all,
				pulled{path: at + "manifests/1", want: image}, pulled{path: at + "tags/list", has: `["1"]`}, pulled{path: at + "manifests/" + string(image), want: image},
				pulled{path: at + "blobs/" + string(l.Digest), want: l.Digest}, pulled{path: at + "referrers/" + string(image), has: string(signature)},
				pulled{path: at + "manifests/" + string(signature), want: signature}, pulled{path: at + "blobs/" + string(s.Digest), want: s.Digest})
		}
		pull := func(p pulled) {
			switch a := m.do("GET", p.path); {
			case a.err != nil:
				t.Fatalf("%s: %v", p.path, a.err)
			case a.StatusCode != http.StatusOK, p.want != "" && p.want != digest.FromBytes(a.body), !bytes.Contains(a.body, []byte(p.has)):
				t.Fatalf("%+v: status %d: %s", p, a.StatusCode, a.body)
			}
		}
		for _, p := range all {
			pull(p)
		}
		time.Sleep(time.Minute) // signatures are also fetched in the background

		networks["docker.io"].refuse(true)
		var mu sync.Mutex
		times := make(map[string][]time.Time) // when each request was made
		note := func(name string, next fault) fault {
			return func(w http.ResponseWriter, r *http.Request) bool {
				key := r.Method + " " + name + r.URL.Path
				mu.Lock()
				times[key] = append(times[key], time.Now())
				mu.Unlock()
				return next(w, r)
			}
		}
		origins["ghcr.io"].setFault(note("ghcr.io", func(_ http.ResponseWriter, r *http.Request) bool { <-r.Context().Done(); return true }))
		origins["quay.io"].setFault(note("quay.io", respondsWith(http.StatusServiceUnavailable)))
		for _, m := range r.Mirrors() {
			m.Disconnect()
		}
		random := rand.New(rand.NewPCG(1, 1))
		began := time.Now()
		for time.Since(began) < 24*time.Hour {
			for _, i := range random.Perm(len(all)) {
				pull(all[i])
			}
			time.Sleep(time.Duration(random.Int64N(int64(2 * time.Minute))))
		}
		mu.Lock()
		asked := maps.Clone(times)
		mu.Unlock()
		require.NotEmpty(t, asked)
		for what, at := range asked {
			for i := range at[1:] {
				require.GreaterOrEqual(t, at[i+1].Sub(at[i]), time.Minute, what)
			}
		}
		const together = 3 // the tag, the list of tags, and the signatures of the image
		networks["docker.io"].mu.Lock()
		refused := slices.Clone(networks["docker.io"].refused)
		networks["docker.io"].mu.Unlock()
		require.NotEmpty(t, refused)
		for i := together; i < len(refused); i++ {
			require.GreaterOrEqual(t, refused[i].Sub(refused[i-together]), time.Minute)
		}

		// The upstreams recover.
		networks["docker.io"].refuse(false)
		for _, name := range names {
			origins[name].setFault(nil)
		}
		time.Sleep(10 * time.Minute)
		for _, name := range names {
			now, _ := origins[name].image(t, "team/app:1", []byte("new"))
			pull(pulled{path: name + "/team/app/manifests/1", want: now})
		}
	})
}
