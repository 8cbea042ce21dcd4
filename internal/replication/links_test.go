//go:build full

// Package replication_test runs the cache, a follower, and an import through the same links and
// upstreams, in virtual time.
package replication_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	m.Run()
}

const (
	layerSize = 40 << 20
	// At this rate, the layer takes longer than a client waits for a response's header.
	rate = 1 << 20
)

var layer = sync.OnceValues(func() ([]byte, digest.Digest) {
	content := imagestest.Random(layerSize, 1)
	return content, digest.FromBytes(content)
})

func newStore(t *testing.T) *images.Store {
	return imagestest.Open(t, imagestest.NewMemStore(1), store.Options{}, images.Options{})
}

// newOrigin returns a registry with the image app:v1.
func newOrigin(t *testing.T) http.Handler {
	s := newStore(t)
	content, _ := layer()
	config := imagestest.PutBlob(t, s, "app", []byte("{}"))
	imagestest.Put(t, s, "app", imagestest.Image(t, config, nil, imagestest.PutBlob(t, s, "app", content)), "v1")
	return api.New(s, api.Options{})
}

func newCache(t *testing.T, upstream *linktest.Link, connections int) http.Handler {
	m, err := mirror.New(newStore(t), mirror.Options{URL: linktest.URL, Dial: upstream.Dial, Connections: connections})
	require.NoError(t, err)
	t.Cleanup(m.Close)
	return api.New(m, api.Options{})
}

// consumers fetch the layer over a link, with a limit on the connections.
var consumers = map[string]func(t *testing.T, upstream *linktest.Link, connections int){
	"cache": func(t *testing.T, upstream *linktest.Link, connections int) {
		content, d := layer()
		client := linktest.Serve(t, linktest.Options{}, newCache(t, upstream, connections)).Client()
		resp, err := client.Get(linktest.URL + "/v2/app/blobs/" + d.String())
		require.NoError(t, err)
		defer resp.Body.Close()
		require.Equal(t, http.StatusOK, resp.StatusCode)
		got, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.True(t, bytes.Equal(content, got))
	},
	"follower": func(t *testing.T, upstream *linktest.Link, connections int) {
		s := newStore(t)
		f, err := follow.New(s, follow.Options{Name: "hq", Client: clientOptions(upstream, connections), Repositories: []string{"app"}, Interval: time.Hour})
		require.NoError(t, err)
		defer f.Close()
		status := f.Pass(t.Context())
		_, err = s.Tagged(t.Context(), "app", "v1")
		require.NoError(t, err, "%+v", status)
	},
	"import": func(t *testing.T, upstream *linktest.Link, connections int) {
		s := newStore(t)
		client, err := remote.NewClient(clientOptions(upstream, connections))
		require.NoError(t, err)
		defer client.Close()
		report, err := importer.NewForRegistry(client, importer.Filter{}, s, importer.Options{Repositories: []string{"app"}}).Run(t.Context())
		require.NoError(t, err)
		_, err = s.Tagged(t.Context(), "app", "v1")
		require.NoError(t, err, "%+v", report)
	},
}

func clientOptions(upstream *linktest.Link, connections int) remote.ClientOptions {
	return remote.ClientOptions{URL: linktest.URL, Dial: upstream.Dial, Connections: connections, Attempts: 6}
}

// eachConsumer runs a test for each consumer. fetch returns the seconds that it took.
func eachConsumer(t *testing.T, name string, test func(t *testing.T, fetch func(*linktest.Link, int) float64)) {
	for consumer, consume := range consumers {
		t.Run(name+"/"+consumer, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(upstream *linktest.Link, connections int) float64 {
					began := time.Now()
					consume(t, upstream, connections)
					seconds := time.Since(began).Seconds()
					time.Sleep(5 * time.Minute) // Proxies finish their downloads.
					return seconds
				})
			})
		})
	}
}

func TestTrafficThroughEachUpstream(t *testing.T) {
	longtest.Skip(t)
	upstreams := map[string]struct {
		handler    func(*testing.T, *linktest.Link) http.Handler // nil without a proxy
		maxTraffic float64                                       // at the origin, in layers
	}{
		"registry":     {nil, 1.1},
		"nginx":        {func(_ *testing.T, l *linktest.Link) http.Handler { return remotetest.Nginx(l) }, 2.2},
		"Distribution": {func(_ *testing.T, l *linktest.Link) http.Handler { return remotetest.DistributionProxy(l) }, 1.1},
		// Harbor itself downloads a layer twice: for its client, and for its storage.
		"Harbor":    {func(_ *testing.T, l *linktest.Link) http.Handler { return remotetest.HarborProxy(l, true) }, 2.1},
		"our cache": {func(t *testing.T, l *linktest.Link) http.Handler { return newCache(t, l, 0) }, 1.2},
	}
	const roundTrip = 50 * time.Millisecond
	// far is the link to the origin, and near is the link to the proxy.
	links := map[string]struct{ far, near linktest.Options }{
		"shared":         {far: linktest.Options{Rate: rate, RoundTrip: roundTrip}},
		"per connection": {far: linktest.Options{ConnectionRate: rate, RoundTrip: roundTrip}},
		"breaks":         {near: linktest.Options{Rate: rate, RoundTrip: roundTrip, BreakEvery: 6 * rate, Downtime: 2 * time.Second}},
	}
	for upstreamName, upstream := range upstreams {
		for linkName, opt := range links {
			eachConsumer(t, upstreamName+"/"+linkName, func(t *testing.T, fetch func(*linktest.Link, int) float64) {
				far := linktest.Serve(t, opt.far, newOrigin(t))
				near := linktest.New(opt.near, far.Dial)
				if upstream.handler != nil {
					near = linktest.Serve(t, opt.near, upstream.handler(t, far))
				}
				seconds := fetch(near, 0)
				t.Logf("%.0f s; layers at the origin: %.2f, at the consumer: %.2f", seconds, layers(far), layers(near))
				require.Less(t, layers(far), upstream.maxTraffic)
				require.Less(t, layers(near), 1.2)
			})
		}
	}
}

func layers(l *linktest.Link) float64 { return float64(l.Bytes()) / layerSize }

func TestLimitOnConnections(t *testing.T) {
	longtest.Skip(t)
	eachConsumer(t, "per connection", func(t *testing.T, fetch func(*linktest.Link, int) float64) {
		link := linktest.Serve(t, linktest.Options{ConnectionRate: rate}, newOrigin(t))
		const streamSeconds = float64(layerSize / rate)
		require.InEpsilon(t, streamSeconds, fetch(link, 1), 0.05)
		require.Less(t, fetch(link, 0), streamSeconds/3)
	})
}

func TestWrongRangesDoNotCondemnALayer(t *testing.T) {
	longtest.Skip(t)
	for _, name := range []string{"follower", "import"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				origin := newOrigin(t)
				zeros := &remotetest.Blob{Content: make([]byte, layerSize)}
				link := linktest.Serve(t, linktest.Options{ConnectionRate: rate}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if strings.HasPrefix(r.Header.Get("Range"), "bytes=") {
						zeros.ServeHTTP(w, r)
						return
					}
					origin.ServeHTTP(w, r)
				}))
				consumers[name](t, link, 0)
				require.Positive(t, zeros.Requests.Load())
			})
		})
	}
}
