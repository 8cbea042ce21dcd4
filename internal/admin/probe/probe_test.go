package probe

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A probe would take the images of an earlier version for somebody else's.
func TestImagesNeverChange(t *testing.T) {
	require.EqualValues(t, []string{"dc1ef5b17f1d", "edeae43696b2"},
		[]string{fixedImages().manifests[0].digest.Encoded()[:12], fixedImages().manifests[1].digest.Encoded()[:12]})
}

func pullFrom(t *testing.T, registry http.HandlerFunc) Report { return probeServer(t, true, registry) }

func probeServer(t *testing.T, readOnly bool, registry http.HandlerFunc) Report {
	server := httptest.NewTLSServer(registry)
	defer server.Close()
	base, err := url.Parse(server.URL)
	require.NoError(t, err)
	return Run(t.Context(), base, server.Client().Transport, Options{Repository: "app", Tag: "1", Password: "s3cr3t", ReadOnly: readOnly})
}

func TestEveryDocumentOfAnIndexIsVerified(t *testing.T) {
	pair := fixedImages()
	index := newDocument(v1.MediaTypeImageIndex, fmt.Appendf(nil, `{"manifests":[%s]}`, pair.manifests[0].descriptor()))
	served := map[string]document{"1": index}
	for _, d := range []document{pair.manifests[0], pair.layer, pair.config} {
		served[d.digest.String()] = d
	}
	pullWithDamaged := func(damaged string) Report {
		return pullFrom(t, func(w http.ResponseWriter, r *http.Request) {
			name := path.Base(r.URL.Path)
			w.Header().Set("Docker-Content-Digest", served[name].digest.String())
			_, _ = w.Write(served[name].content)
			if name == damaged {
				fmt.Fprint(w, " ")
			}
		})
	}
	require.True(t, pullWithDamaged("").OK)
	for name := range served {
		require.Contains(t, pullWithDamaged(name).Error, errCorrupt.Error())
	}
}

func TestPasswordIsNotSentInPlainText(t *testing.T) {
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request has no TLS") }))
	defer plain.Close()
	challenge := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", fmt.Sprintf("Bearer realm=%q", plain.URL))
		w.WriteHeader(http.StatusUnauthorized)
	}
	require.Contains(t, pullFrom(t, challenge).Cause, "X-Forwarded-Proto")
	require.Contains(t, pullFrom(t, http.RedirectHandler(plain.URL, http.StatusFound).ServeHTTP).Cause, "X-Forwarded-Proto")
}

func TestLoginGoesOnlyToTheRegistryAndItsTokenServer(t *testing.T) {
	other := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isTokenRequest := r.URL.Path == "/token"
		assert.Equal(t, isTokenRequest, r.Header.Get("Authorization") != "", r.URL.Path)
		if !isTokenRequest {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer other.Close()
	for step, manifestStatus := range map[string]int{"resolve": http.StatusTemporaryRedirect, "upload": http.StatusNotFound} {
		report := probeServer(t, false, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Location", other.URL+r.URL.Path)
			switch {
			case r.Header.Get("Authorization") == "":
				w.Header().Set("WWW-Authenticate", fmt.Sprintf("Bearer realm=%q", other.URL+"/token"))
				w.WriteHeader(http.StatusUnauthorized)
			case r.URL.Path == "/v2/app/manifests/1":
				w.WriteHeader(manifestStatus)
			}
		})
		require.Equal(t, step, report.Failed)
		require.Contains(t, report.Error, errOtherHost.Error())
	}
}
