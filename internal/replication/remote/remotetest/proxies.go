package remotetest

import (
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
)

// Nginx imitates nginx with proxy_cache, in front of the registry behind a link. Each GET of an
// uncached blob downloads the whole blob, even if the client asks for a range or disconnects.
func Nginx(origin *linktest.Link) http.Handler {
	p := newProxy(origin)
	return p.handler(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			p.forward.ServeHTTP(w, r)
			return
		}
		p.fetch(r, (*proxiedBlob).isComplete).ServeHTTP(w, r)
	})
}

// DistributionProxy imitates Distribution 3.1.5 in proxy mode, in front of the registry behind a
// link. A GET or a HEAD for an uncached blob waits until the whole blob has arrived, and the GET
// then ignores its range. See registry/proxy/proxyblobstore.go in distribution/distribution.
func DistributionProxy(origin *linktest.Link) http.Handler {
	p := newProxy(origin)
	return p.handler(func(w http.ResponseWriter, r *http.Request) {
		blob := p.fetch(r, func(b *proxiedBlob) bool { return !b.hasFailed() })
		if !blob.isComplete() {
			r.Header.Del("Range")
		}
		<-blob.ended
		blob.ServeHTTP(w, r)
	})
}

// HarborProxy imitates a proxy project of Harbor 2.15.2, in front of the registry behind a link.
// For an uncached blob, a HEAD gets 404. A GET gets the whole blob without a length, whatever its
// range, and starts a second download for Harbor's own storage. If isLimited is true, another GET
// of that blob meanwhile gets 429, as with max_upstream_conn: 1. See src/server/registry/route.go,
// src/server/middleware/repoproxy, and src/controller/proxy in goharbor/harbor.
func HarborProxy(origin *linktest.Link, isLimited bool) http.Handler {
	p := newProxy(origin)
	var busy sync.Map // the paths of the blobs that clients are reading from the origin
	proxied := p.handler(func(w http.ResponseWriter, r *http.Request) {
		if cached := p.find(r, (*proxiedBlob).isComplete); cached != nil {
			cached.ServeHTTP(w, r)
			return
		}
		if r.Method == http.MethodHead {
			refuse(w, http.StatusNotFound, "NOT_FOUND")
			return
		}
		if _, isBusy := busy.LoadOrStore(r.URL.Path, true); isBusy && isLimited {
			refuse(w, http.StatusTooManyRequests, "TOO_MANY_REQUEST")
			return
		}
		defer busy.Delete(r.URL.Path)
		resp, err := p.client.Get(linktest.URL + r.URL.Path)
		if err != nil {
			refuse(w, http.StatusInternalServerError, "UNKNOWN")
			return
		}
		defer resp.Body.Close()
		p.fetch(r, (*proxiedBlob).isComplete)
		w.WriteHeader(resp.StatusCode)
		_, _ = io.Copy(w, resp.Body) // Even a truncated response looks complete.
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/referrers/") { // It never asks the origin for referrers.
			sendReferrers(w, nil)
			return
		}
		proxied.ServeHTTP(w, r)
	})
}

type proxy struct {
	client  *http.Client
	forward *httputil.ReverseProxy

	mu    sync.Mutex
	blobs map[string][]*proxiedBlob // by path
}

func newProxy(origin *linktest.Link) *proxy {
	client := origin.Client()
	forward := &httputil.ReverseProxy{Transport: client.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", r.In.Host
	}}
	return &proxy{client: client, forward: forward, blobs: make(map[string][]*proxiedBlob)}
}

func (p *proxy) handler(serveBlob http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			serveBlob(w, r)
			return
		}
		p.forward.ServeHTTP(w, r)
	})
}

// find returns an earlier download of the requested blob that isUsable accepts, or nil.
func (p *proxy) find(r *http.Request, isUsable func(*proxiedBlob) bool) *proxiedBlob {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.findLocked(r, isUsable)
}

func (p *proxy) findLocked(r *http.Request, isUsable func(*proxiedBlob) bool) *proxiedBlob {
	for _, b := range p.blobs[r.URL.Path] {
		if isUsable(b) {
			return b
		}
	}
	return nil
}

// fetch is like find, but starts a download if it finds none.
func (p *proxy) fetch(r *http.Request, isUsable func(*proxiedBlob) bool) *proxiedBlob {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.findLocked(r, isUsable); b != nil {
		return b
	}
	b := &proxiedBlob{answered: make(chan struct{}), ended: make(chan struct{}), grown: sync.NewCond(new(sync.Mutex))}
	p.blobs[r.URL.Path] = append(p.blobs[r.URL.Path], b)
	go b.download(p.client, linktest.URL+r.URL.Path)
	return b
}

// proxiedBlob is a download from the origin, which clients can read while it grows.
type proxiedBlob struct {
	answered, ended chan struct{}
	status          int    // valid once answered is closed
	content         []byte // allocated once answered is closed

	grown  *sync.Cond // its lock guards the fields below
	filled int
	err    error // io.EOF once the blob is complete
}

func (b *proxiedBlob) download(client *http.Client, url string) {
	defer close(b.ended)
	b.status = http.StatusBadGateway
	resp, err := client.Get(url)
	if err == nil {
		defer resp.Body.Close()
		b.status = resp.StatusCode
		b.content = make([]byte, max(resp.ContentLength, 0))
	}
	close(b.answered)
	if b.status != http.StatusOK {
		b.advance(0, errors.New("status "+strconv.Itoa(b.status)))
		return
	}
	for err == nil {
		var n int
		n, err = resp.Body.Read(b.content[b.filled:])
		b.advance(n, err)
	}
}

func (b *proxiedBlob) advance(n int, err error) {
	b.grown.L.Lock()
	defer b.grown.L.Unlock()
	b.filled += n
	b.err = err
	b.grown.Broadcast()
}

func (b *proxiedBlob) result() error {
	b.grown.L.Lock()
	defer b.grown.L.Unlock()
	return b.err
}

func (b *proxiedBlob) isComplete() bool { return errors.Is(b.result(), io.EOF) }
func (b *proxiedBlob) hasFailed() bool  { return b.result() != nil && !b.isComplete() }

// ReadAt waits until the requested bytes have arrived.
func (b *proxiedBlob) ReadAt(p []byte, offset int64) (int, error) {
	b.grown.L.Lock()
	defer b.grown.L.Unlock()
	for b.filled < int(offset)+len(p) {
		if b.err != nil {
			return 0, b.err
		}
		b.grown.Wait()
	}
	return copy(p, b.content[offset:]), nil
}

func (b *proxiedBlob) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	<-b.answered
	if b.status != http.StatusOK {
		refuse(w, b.status, "BLOB_UNKNOWN")
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(b, 0, int64(len(b.content))))
}
