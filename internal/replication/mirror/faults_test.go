package mirror_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

type fault = func(w http.ResponseWriter, r *http.Request) (done bool)

// respondsWith sends a status and headers, with an error in a registry's format.
func respondsWith(status int, headers ...string) fault {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, `{"errors":[{"code":"X","message":"x"}]}`)
		return true
	}
}

// on limits a fault to the requests with a given method, or to the requests whose path contains a
// given substring.
func on(what string, f fault) fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		return (r.Method == what || strings.Contains(r.URL.Path, what)) && f(w, r)
	}
}

// changed returns a fault that modifies upstream's responses.
func changed(o *origin, change func(h http.Header, body []byte) []byte) fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		resp := httptest.NewRecorder()
		o.registry.ServeHTTP(resp, r)
		body := change(resp.Header(), resp.Body.Bytes())
		for key, values := range resp.Header() {
			w.Header()[key] = values
		}
		if r.Method != http.MethodHead {
			w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		}
		w.WriteHeader(resp.Code)
		if r.Method != http.MethodHead {
			_, _ = w.Write(body)
		}
		return true
	}
}

// TestFaults checks the response to clients for each upstream fault, both for a cached and for an
// uncached image.
func TestFaults(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	flip := func(_ http.Header, body []byte) []byte {
		if len(body) > 0 {
			body[len(body)/2] ^= 1
		}
		return body
	}
	otherDigest := func(h http.Header, body []byte) []byte {
		h.Set("Docker-Content-Digest", digest.FromString("other").String())
		return body
	}
	simple := func(f fault) func(*origin) fault { return func(*origin) fault { return f } }
	const same, moved = "same", "moved" // what is served for a cached tag that has moved upstream
	for _, c := range []struct {
		name  string
		fault func(o *origin) fault
		known string
		// The fields tag and blob are the expected statuses for an uncached tag and an uncached
		// blob. 0 means that the connection is closed.
		tag, blob    int
		retryAfter   string
		respondsWith string // the expected result for the cached tag
	}{
		{name: "none", fault: simple(nil), known: moved, tag: 200, blob: 200},
		{name: "HEAD 400", fault: simple(on("HEAD", respondsWith(400))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 401", fault: simple(on("HEAD", respondsWith(401))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 403", fault: simple(on("HEAD", respondsWith(403))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 404", fault: simple(on("HEAD", respondsWith(404))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 405", fault: simple(on("HEAD", respondsWith(405))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 429", fault: simple(on("HEAD", respondsWith(429))), known: same, tag: 200, blob: 200},
		{name: "HEAD 500", fault: simple(on("HEAD", respondsWith(500))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 501", fault: simple(on("HEAD", respondsWith(501))), known: moved, tag: 200, blob: 200},
		{name: "HEAD 503", fault: simple(on("HEAD", respondsWith(503))), known: moved, tag: 200, blob: 200},
		{name: "HEAD without headers", fault: simple(on("HEAD", func(http.ResponseWriter, *http.Request) bool { return true })), known: moved, tag: 200, blob: 200},
		{name: "HEAD with another digest", fault: func(o *origin) fault { return on("HEAD", changed(o, otherDigest)) }, known: moved, tag: 200, blob: 200},
		{name: "the tag is gone", fault: simple(on("/manifests/here", respondsWith(404))), known: same, tag: 200, blob: 200},
		{name: "400", fault: simple(respondsWith(400)), known: same, tag: 502, blob: 502},
		{name: "401", fault: simple(respondsWith(401)), known: same, tag: 403, blob: 403},
		{name: "403", fault: simple(respondsWith(403)), known: same, tag: 403, blob: 403},
		{name: "404", fault: simple(respondsWith(404)), known: same, tag: 404, blob: 404},
		{name: "404 of a proxy", fault: simple(func(w http.ResponseWriter, r *http.Request) bool { http.NotFound(w, r); return true }), known: same, tag: 502, blob: 502},
		{name: "429", fault: simple(respondsWith(429)), known: same, tag: 429, blob: 429},
		{name: "429 with a time", fault: simple(respondsWith(429, "Retry-After", "17")), known: same, tag: 429, blob: 429, retryAfter: "17"},
		{name: "500", fault: simple(respondsWith(500)), respondsWith: "returned status 500", known: same, tag: 502, blob: 502},
		{name: "502", fault: simple(respondsWith(502)), respondsWith: "returned status 502", known: same, tag: 502, blob: 502},
		{name: "503", fault: simple(respondsWith(503)), known: same, tag: 503, blob: 503},
		{name: "503 with a time", fault: simple(respondsWith(503, "Retry-After", "17")), known: same, tag: 503, blob: 503, retryAfter: "17"},
		{name: "504", fault: simple(respondsWith(504)), respondsWith: "returned status 504", known: same, tag: 502, blob: 502},
		{name: "unreachable", fault: simple(dropsConnection), respondsWith: "closed the connection before its response was complete", known: same, tag: 502, blob: 502},
		{name: "silent", fault: simple(func(_ http.ResponseWriter, r *http.Request) bool { <-r.Context().Done(); return true }), respondsWith: "does not respond", known: same, tag: 504, blob: 504},
		{name: "slow", fault: simple(func(http.ResponseWriter, *http.Request) bool { time.Sleep(20 * time.Millisecond); return false }), known: moved, tag: 200, blob: 200},
		{name: "cut", fault: simple(on("GET", func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Length", "1000")
			_, _ = io.WriteString(w, "{")
			panic(http.ErrAbortHandler)
		})), respondsWith: "closed the connection before its response was complete", known: same, tag: 502, blob: 0},
		{name: "wrong bytes", fault: func(o *origin) fault { return on("GET", changed(o, flip)) }, respondsWith: "sent a manifest that does not match its digest", known: same, tag: 502, blob: 0},
		{name: "a page", fault: simple(on("GET", func(w http.ResponseWriter, _ *http.Request) bool {
			_, _ = io.WriteString(w, "<html>log in")
			return true
		})), respondsWith: "sent a web page instead of a manifest", known: same, tag: 502, blob: 0},
		{name: "other JSON", fault: simple(on("/manifests/", on("GET", func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"status":"maintenance"}`)
			return true
		}))), respondsWith: "sent something other than a manifest", known: same, tag: 502, blob: 200},
		{name: "GET with another digest", fault: func(o *origin) fault { return on("/manifests/", on("GET", changed(o, otherDigest))) },
			respondsWith: "sent a manifest that does not match its digest", known: same, tag: 502, blob: 200},
	} {
		for section, newCache := range map[string]func(testing.TB) (*origin, *cache){"proxy": asProxy, "mirror": asMirror} {
			test := func(t *testing.T) {
				o, m := newCache(t)
				repository := m.prefix + "app"
				here, old := o.image(t, "app:here", []byte("1"))
				require.Equal(t, http.StatusOK, m.do("GET", repository+"/manifests/here").StatusCode)
				m.gets(repository+"/blobs/"+old.Digest.String(), []byte("1"))
				synctest.Wait() // signatures are fetched in the background
				there, l := o.image(t, "app:here", []byte("layer"))
				o.image(t, "app:new", []byte("layer"))
				o.setFault(c.fault(o))

				want := map[string]digest.Digest{same: here, moved: there}[c.known]
				require.Equal(t, want, digest.FromBytes(m.do("GET", repository+"/manifests/here").body))
				require.Equal(t, here, digest.FromBytes(m.do("GET", repository+"/manifests/"+here.String()).body))
				m.gets(repository+"/blobs/"+old.Digest.String(), []byte("1"))

				m.ClearBackoffs() // otherwise Retry-After would suppress the next request
				a := m.do("GET", repository+"/manifests/new")
				require.Equal(t, c.tag, a.StatusCode, string(a.body))
				require.Contains(t, string(a.body), c.respondsWith)
				require.Equal(t, c.retryAfter, a.Header.Get("Retry-After"))
				if c.name == "a page" {
					list := m.do("GET", m.prefix+"other/tags/list")
					require.Equal(t, http.StatusBadGateway, list.StatusCode)
					require.Contains(t, string(list.body), "sent a web page instead of a list")
				}
				a = m.do("GET", repository+"/blobs/"+l.Digest.String())
				switch {
				case c.blob == http.StatusOK:
					require.Equal(t, "layer", string(a.body))
				case c.blob != 0:
					require.Equal(t, c.blob, a.StatusCode, string(a.body))
				default:
					require.False(t, a.err == nil && a.StatusCode == http.StatusOK, string(a.body))
				}
				o.setFault(nil)
				time.Sleep(2 * time.Hour) // all backoffs expire
				require.Equal(t, there, digest.FromBytes(m.do("GET", repository+"/manifests/here").body), "all is well when the registry is")
				m.gets(repository+"/blobs/"+l.Digest.String(), []byte("layer"))
			}
			t.Run(section+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, test)
			})
		}
	}
}

// cache is a mirror together with the prefix of its repository names. The mirror is set up either
// as the configuration section "proxy" would do it, or as the section "mirror" would.
type cache struct {
	*testMirror
	prefix string
}

func asProxy(t testing.TB) (*origin, *cache) {
	o, m := virtualProxy(t)
	return o, &cache{m, ""}
}

func asMirror(t testing.TB) (*origin, *cache) {
	o, s := virtualMirror(t, "quay.io")
	return o, &cache{s.testMirror, "quay.io/"}
}

// An unreachable upstream is reported as such.
func TestUpstreamOutage(t *testing.T) {
	t.Parallel()
	down := porttest.Address(t)
	m := newMirror(t, "http://"+down)
	a := m.do("GET", "app/manifests/new")
	require.Equal(t, http.StatusBadGateway, a.StatusCode)
	require.Contains(t, string(a.body), "the upstream registry "+down+" cannot be reached")
}
