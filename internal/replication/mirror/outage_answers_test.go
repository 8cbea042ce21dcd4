package mirror_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

type upstreamFault = func(http.ResponseWriter, *http.Request) bool

func answersAll(status int, contentType, body string) upstreamFault {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		io.WriteString(w, body)
		return true
	}
}

const maintenancePage = "<html><body>We will be back soon.</body></html>"

// withPublicCheck gives the cache a login, so that it must find out which repositories are public.
func withPublicCheck(o *mirror.Options) {
	o.Credentials = func(context.Context, bool) (string, string, error) { return "cache", "s3cr3t", nil }
	o.Private = func(string) bool { return false }
}

// However upstream or its proxy fails, cached content is served, and nothing is called missing or
// private.
func TestNoOutageIsCalledAbsence(t *testing.T) {
	longtest.Skip(t)
	outages := map[string]upstreamFault{
		"502":        answersAll(http.StatusBadGateway, "text/html", maintenancePage),
		"503":        answersAll(http.StatusServiceUnavailable, "text/plain", "no healthy upstream"),
		"plain 404":  answersAll(http.StatusNotFound, "text/plain", "404 page not found"),
		"plain 403":  answersAll(http.StatusForbidden, "text/html", maintenancePage),
		"plain 401":  answersAll(http.StatusUnauthorized, "text/html", maintenancePage),
		"a web page": answersAll(http.StatusOK, "text/html", maintenancePage),
		"a redirect to a web page": func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/maintenance" {
				return answersAll(http.StatusOK, "text/html", maintenancePage)(w, r)
			}
			http.Redirect(w, r, "/maintenance", http.StatusFound)
			return true
		},
		"dropped connections": dropsConnection,
	}
	for name, outage := range outages {
		for _, hasLogin := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", login ", hasLogin), func(t *testing.T) {
				t.Parallel()
				up := newOpenOrigin(t)
				image, layer := up.image(t, "cached:1", []byte("a cached layer"))
				other, otherLayer := up.image(t, "other:1", []byte("another layer"))
				m := newMirror(t, up.url, func(o *mirror.Options) {
					if hasLogin {
						withPublicCheck(o)
					}
				})
				cached := []string{"cached/manifests/1", "cached/manifests/" + image.String(), "cached/blobs/" + layer.Digest.String()}
				for _, path := range cached {
					require.Equal(t, http.StatusOK, m.do("GET", path).StatusCode, path)
				}

				up.setFault(outage)
				for _, method := range []string{"GET", "HEAD"} {
					for _, path := range cached {
						assert.Equal(t, http.StatusOK, m.do(method, path).StatusCode, "%s %s", method, path)
					}
				}
				assert.Contains(t, string(m.do("GET", "cached/tags/list").body), `["1"]`)
				for _, request := range []string{
					"GET cached/manifests/2", "HEAD cached/manifests/3", "GET cached/manifests/" + other.String(),
					"GET other/manifests/1", "GET other/manifests/" + other.String(), "GET other/tags/list",
					"GET other/referrers/" + other.String(), "GET other/manifests/sha256-" + other.Encoded() + ".sig",
					"HEAD other/blobs/" + otherLayer.Digest.String(), "GET other/blobs/" + otherLayer.Digest.String(),
				} {
					method, path, _ := strings.Cut(request, " ")
					a := m.do(method, path)
					require.NoError(t, a.err, request)
					assert.NotContains(t, []int{http.StatusOK, http.StatusNotFound}, a.StatusCode, "%s: %s", request, a.body)
					if strings.Contains(name, "web page") && method == "GET" && !strings.Contains(path, "referrers") {
						assert.Contains(t, string(a.body), "a web page", request)
					}
				}
			})
		}
	}
}

// A static server has no registry's errors, and a blob can be a web page.
func TestPlainAnswersOfAWorkingUpstream(t *testing.T) {
	t.Parallel()
	for _, hasLogin := range []bool{false, true} {
		up := newOpenOrigin(t)
		_, page := up.image(t, "app:1", []byte(maintenancePage))
		missing := digest.FromString("missing")
		up.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, page.Digest.String()) {
				return answersAll(http.StatusOK, "text/html", maintenancePage)(w, r)
			}
			isMissing := strings.Contains(r.URL.Path, "missing") || strings.HasSuffix(r.URL.Path, missing.String())
			return isMissing && answersAll(http.StatusNotFound, "text/plain", "404 page not found")(w, r)
		})
		m := newMirror(t, up.url, func(o *mirror.Options) {
			if hasLogin {
				withPublicCheck(o)
			}
		})
		for range 2 { // The second time, a tag shows that upstream works.
			for _, path := range []string{
				"missing/manifests/1", "missing/tags/list", "app/manifests/missing", "app/manifests/" + missing.String(), "app/blobs/" + missing.String(),
			} {
				require.Equal(t, http.StatusNotFound, m.do("GET", path).StatusCode, path)
			}
			require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/1").StatusCode)
		}
		require.Equal(t, http.StatusOK, m.do("HEAD", "app/blobs/"+page.Digest.String()).StatusCode)
		m.gets("app/blobs/"+page.Digest.String(), []byte(maintenancePage))
	}
}

// nvcr.io has named another token server for an expired token than for a missing one.
func TestRefusedTokenIsNotSentAgain(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusInternalServerError} {
		up := newOpenOrigin(t)
		for _, tag := range []string{"2", "3"} {
			up.image(t, "app:"+tag, []byte(tag))
		}
		var current, expiredRequests atomic.Int32
		up.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			realm := "/token"
			switch sent := r.Header.Get("Authorization"); {
			case r.URL.Path == "/token":
				return answersAll(http.StatusOK, "application/json", fmt.Sprintf(`{"token": "t%d"}`, current.Load()))(w, r)
			case r.URL.Path == "/members":
				return answersAll(status, "text/plain", "")(w, r)
			case sent == fmt.Sprint("Bearer t", current.Load()):
				return false
			case sent != "":
				expiredRequests.Add(1)
				realm = "/members"
			}
			w.Header().Set("Www-Authenticate", fmt.Sprintf(`Bearer realm="%s%s"`, up.url, realm))
			return answersAll(http.StatusUnauthorized, "text/plain", "")(w, r)
		})
		m := newMirror(t, up.url)
		require.Equal(t, http.StatusOK, m.do("GET", "app/tags/list").StatusCode)

		current.Add(1)
		first := m.do("GET", "app/manifests/2")
		if status != http.StatusInternalServerError {
			require.Equal(t, http.StatusOK, first.StatusCode, "%s", first.body)
		}
		require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/3").StatusCode)
		require.EqualValues(t, 1, expiredRequests.Load())
	}
}
