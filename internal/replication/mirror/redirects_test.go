package mirror_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// signed pushes app:1 with a signature that is listed under a tag, as is necessary in registries
// without the referrers API.
func signed(t testing.TB, o *origin) (image, signature digest.Digest) {
	image, _ = o.image(t, "team/app:1", []byte("app"))
	signature, _ = o.image(t, "team/app", []byte("a signature"))
	index := imagestest.Index(t, v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: signature, Size: 1})
	imagestest.Put(t, o.Store, "team/app", index, strings.Replace(string(image), ":", "-", 1))
	return image, signature
}

// Some registries without the referrers API redirect such requests to their web site. The responses
// of the web site must not make the mirror treat the upstream as rate-limited or unavailable.
// Signatures are then found under their fallback tag.
func TestReferrersOnAWebSite(t *testing.T) {
	hub := newOrigin(t)
	image, signature := signed(t, hub)
	hub.image(t, "team/app:2", []byte("another one"))
	for name, site := range map[string]fault{
		"429": respondsWith(http.StatusTooManyRequests, "Retry-After", "3600"),
		"no pulls": func(w http.ResponseWriter, r *http.Request) bool {
			left(0, 3600e9)(w, r)
			return respondsWith(http.StatusForbidden)(w, r)
		},
		"401":         respondsWith(http.StatusUnauthorized),
		"404":         respondsWith(http.StatusNotFound),
		"503":         respondsWith(http.StatusServiceUnavailable, "Retry-After", "3600"),
		"unreachable": dropsConnection,
		"a page":      func(w http.ResponseWriter, _ *http.Request) bool { _, _ = io.WriteString(w, "<html>"); return true },
		"some JSON": func(w http.ResponseWriter, _ *http.Request) bool {
			_, _ = io.WriteString(w, `{"manifests":[]}`)
			return true
		},
	} {
		for _, where := range []string{"another server", "the same server"} {
			t.Run(name+"/"+where, func(t *testing.T) {
				o := serve(t, hub.Store)
				web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { site(w, r) }))
				defer web.Close()
				if where == "the same server" {
					web.URL = ""
				}
				o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
					if strings.HasPrefix(r.URL.Path, "/web/") {
						return site(w, r)
					}
					if !strings.Contains(r.URL.Path, "/referrers/") {
						return false
					}
					http.Redirect(w, r, web.URL+"/web/packages", http.StatusSeeOther)
					return true
				})
				m := newMirror(t, o.url)
				a := m.do("GET", "team/app/referrers/"+string(image))
				require.Equal(t, http.StatusOK, a.StatusCode, string(a.body))
				require.Contains(t, string(a.body), signature)
				for _, tag := range []string{"1", "2"} {
					a = m.do("GET", "team/app/manifests/"+tag)
					require.Equal(t, http.StatusOK, a.StatusCode, string(a.body))
				}
				require.Empty(t, m.Stats().Limits)
			})
		}
	}
}

// An upstream may redirect all requests to regional registries. The mirror accepts a referrers list
// that comes from such a registry. A rate limit reported by such a registry does not block all
// requests to the upstream.
func TestARegistryThatRedirectsToOthers(t *testing.T) {
	region := newOpenOrigin(t)
	image, _ := region.image(t, "team/app:1", []byte("app"))
	signature, _ := region.image(t, "team/app", []byte("a signature"), func(m *v1.Manifest) {
		m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: image, Size: 1}
	})
	region.setFault(on("/busy/", respondsWith(http.StatusTooManyRequests, "Retry-After", "3600")))
	front := newOrigin(t)
	front.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		http.Redirect(w, r, region.url+r.URL.Path, http.StatusTemporaryRedirect)
		return true
	})
	m := newMirror(t, front.url)
	a := m.refused("busy/app/manifests/1", http.StatusTooManyRequests, "TOOMANYREQUESTS")
	require.Equal(t, "3600", a.Header.Get("Retry-After"))
	require.Equal(t, http.StatusOK, m.do("GET", "team/app/manifests/1").StatusCode)
	require.Contains(t, string(m.do("GET", "team/app/referrers/"+string(image)).body), signature)
}

// Some registries answer referrers requests with a web page and status 200.
func TestAPageInsteadOfReferrers(t *testing.T) {
	hub := newOrigin(t)
	image, signature := signed(t, hub)
	unsigned, _ := hub.image(t, "team/app:2", []byte("not signed"))
	m := newMirror(t, hub.url)
	hub.setFault(on("/referrers/", func(w http.ResponseWriter, _ *http.Request) bool {
		_, _ = io.WriteString(w, "<html>")
		return true
	}))
	require.Contains(t, string(m.do("GET", "team/app/referrers/"+string(image)).body), signature)
	a := m.do("GET", "team/app/referrers/"+string(unsigned))
	require.Equal(t, http.StatusOK, a.StatusCode)
	require.Contains(t, string(a.body), `"manifests":[]`)
	hub.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
		_, _ = io.WriteString(w, "<html>down for maintenance")
		return true
	})
	m.ClearLastList()
	m.refused("team/app/referrers/"+string(unsigned), http.StatusBadGateway, "UNAVAILABLE")
}

// GitLab treats the tag sha256-HEX as the digest sha256:HEX, and so returns the index itself when
// asked for its referrers. The images in that index must not be mistaken for signatures.
func TestATagThatIsTakenForADigest(t *testing.T) {
	hub := newOrigin(t)
	child, _ := hub.image(t, "team/app", []byte("for amd64"))
	entry := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: child, Size: 1}
	index := imagestest.Put(t, hub.Store, "team/app", imagestest.Index(t, entry), "1")
	hub.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		r.URL.Path = strings.Replace(r.URL.Path, "/sha256-", "/sha256:", 1)
		return on("/referrers/", respondsWith(http.StatusNotFound))(w, r)
	})
	a := newMirror(t, hub.url).do("GET", "team/app/referrers/"+string(index.Digest))
	require.Equal(t, http.StatusOK, a.StatusCode)
	require.Contains(t, string(a.body), `"manifests":[]`)
}

// A login page with status 200 does not make a repository count as public.
func TestLoginPageDoesNotMakeRepositoryPublic(t *testing.T) {
	hub := newOpenOrigin(t)
	hub.image(t, "secret/app:1", []byte("a secret"))
	hub.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if user, _, _ := r.BasicAuth(); user != "" {
			return false
		}
		if strings.HasSuffix(r.URL.Path, "/tags/list") {
			_, _ = io.WriteString(w, "<html>log in")
			return true
		}
		w.Header().Set("WWW-Authenticate", "Basic realm=test")
		return respondsWith(http.StatusUnauthorized)(w, r)
	})
	s := newSeveral(t, named("docker.io", hub, func(r *mirror.Registry) {
		r.Credentials = func(context.Context, bool) (string, string, error) { return "user", "password", nil }
		r.Private = func(string) bool { return false }
	}))
	s.refused("docker.io/secret/app/manifests/1", http.StatusBadGateway, "UNAVAILABLE")
}
