package mirror_test

import (
	"bytes"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const (
	largeSize     = 32 << 20
	largeTransfer = 64 * time.Second
)

// largeBlob is a blob behind a slow link, and the storage of a cache.
type largeBlob struct {
	*origin
	t       *testing.T
	content []byte
	path    string
	link    *linktest.Link
	store   *images.Store
	options mirror.Options
}

func withLargeBlob[Case any](t *testing.T, cases map[string]Case, test func(*testing.T, *largeBlob, Case)) {
	content := imagestest.Random(largeSize, 1)
	path := cachedApp + "/blobs/" + digest.FromBytes(content).String()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &largeBlob{origin: &origin{registry: &remotetest.Blob{Content: content}}, t: t, content: content, path: path}
				b.link = linktest.Serve(t, linktest.Options{Rate: largeSize / int64(largeTransfer.Seconds())}, b.origin)
				b.store, _ = newStore(t, images.Options{})
				b.options = mirror.Options{Name: "upstream.example", URL: linktest.URL, Dial: b.link.Dial, Machine: "reg1"}
				b.options.Connections = 1 // A probe would be a large share of so small a blob.
				test(t, b, c)
			})
		})
	}
}

func (b *largeBlob) start() *testMirror { return startCacheOn(b.t, b.store, b.options) }

// traffic returns what upstream has sent, as a multiple of the blob's size.
func (b *largeBlob) traffic() float64 { return float64(b.link.Bytes()) / largeSize }

// pullParts fetches the blob as Ollama does, and returns how many of its 16 parts have failed.
func (b *largeBlob) pullParts(cache *testMirror) (failed int) {
	const size = largeSize / 16
	location, err := cache.do("HEAD", b.path, "User-Agent", "ollama/0.24.0").Location()
	if !assert.NoError(b.t, err) {
		return 16
	}
	isIntact := make(chan bool)
	for at := 0; at < largeSize; at += size {
		go func() {
			a := cache.do("GET", b.path+"?"+location.RawQuery, "Range", fmt.Sprintf("bytes=%d-%d", at, at+size-1))
			isIntact <- bytes.Equal(b.content[at:at+size], a.body)
		}()
	}
	for range 16 {
		if !<-isIntact {
			failed++
		}
	}
	return failed
}

func TestPartsOfAModelShareOneDownload(t *testing.T) {
	longtest.Skip(t)
	ignoresRanges := map[string]bool{"upstream has ranges": false, "upstream ignores ranges": true}
	withLargeBlob(t, ignoresRanges, func(t *testing.T, b *largeBlob, ignoresRanges bool) {
		b.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if ignoresRanges {
				r.Header.Del("Range")
			}
			return false
		})
		cache := b.start()
		var clients sync.WaitGroup
		for range 5 {
			clients.Go(func() { assert.Zero(t, b.pullParts(cache)) })
		}
		clients.Wait()
		require.InDelta(t, 1, b.traffic(), 0.01)
	})
}

func TestPartsDoNotWaitInVain(t *testing.T) {
	longtest.Skip(t)
	withLargeBlob(t, map[string]func(*testing.T, *largeBlob){
		"the blob is passed through": func(t *testing.T, b *largeBlob) {
			b.options.Space = mirrorcache.New(b.store, mirrorcache.Options{Space: largeSize / 2})
			require.Zero(t, b.pullParts(b.start()))
			require.InDelta(t, 1, b.traffic(), 0.05)
		},
		"upstream fails during the download": func(t *testing.T, b *largeBlob) {
			time.AfterFunc(largeTransfer/2+2*time.Second, func() {
				b.setFault(dropsConnection)
				b.link.Break()
			})
			require.Equal(t, 8, b.pullParts(b.start()))
		},
	}, func(t *testing.T, b *largeBlob, test func(*testing.T, *largeBlob)) { test(t, b) })
}

// interrupt stops a cache in the middle of the blob's download.
func (b *largeBlob) interrupt() {
	cache := b.start()
	require.NoError(b.t, cache.do("GET", b.path, "Range", "bytes=0-0").err)
	time.Sleep(largeTransfer / 2)
	cache.Close()
}

func TestDownloadSurvivesARestart(t *testing.T) {
	longtest.Skip(t)
	type restart struct {
		before, after string // the machines
		traffic       float64
	}
	withLargeBlob(t, map[string]restart{
		"the same machine": {"reg1", "reg1", 1},
		"another machine":  {"reg1", "reg2", 1.5},
		"no identity":      {"", "", 1.5},
	}, func(t *testing.T, b *largeBlob, r restart) {
		b.options.Machine = r.before
		b.interrupt()
		b.options.Machine = r.after
		b.start().gets(b.path, b.content)
		require.InDelta(t, r.traffic, b.traffic(), 0.05)
	})
}

func TestResumedDownloadTrustsNoStoredData(t *testing.T) {
	longtest.Skip(t)
	withLargeBlob(t, map[string]func(*testing.T, *largeBlob){
		"upstream has withdrawn the blob": func(t *testing.T, b *largeBlob) {
			b.interrupt()
			b.registry = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				http.Error(w, `{"errors": [{"code": "BLOB_UNKNOWN"}]}`, http.StatusNotFound)
			})
			require.Equal(t, http.StatusNotFound, b.start().do("GET", b.path, "Range", "bytes=0-99").StatusCode)
		},
		"the stored bytes are wrong": func(t *testing.T, b *largeBlob) {
			intact := b.registry
			b.registry = &remotetest.Blob{Content: make([]byte, largeSize)}
			b.interrupt()
			b.registry = intact
			require.Error(t, b.start().do("GET", b.path).err)

			b.interrupt()
			before := b.traffic()
			b.start().gets(b.path, b.content)
			require.Less(t, b.traffic()-before, 0.9, "the next upload survives a restart too")
		},
	}, func(t *testing.T, b *largeBlob, test func(*testing.T, *largeBlob)) { test(t, b) })
}
