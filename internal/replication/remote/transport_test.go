package remote

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBlobsAreDownloadedWithHTTP1(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v2/redirected/") {
			http.Redirect(w, r, "/cdn", http.StatusTemporaryRedirect)
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	u, err := NewEndpoint(EndpointOptions{URL: server.URL})
	require.NoError(t, err)
	defer u.Close()
	u.Transport().TLSClientConfig = server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()

	for _, c := range []struct{ method, repository, path, want string }{
		{http.MethodGet, "app", "manifests/v1", "HTTP/2.0"},
		{http.MethodGet, "app", "blobs/sha256:1", "HTTP/1.1"},
		{http.MethodGet, "redirected", "blobs/sha256:1", "HTTP/1.1"},
		{http.MethodGet, "team/blobs", "manifests/v1", "HTTP/2.0"},
	} {
		resp, err := u.do(t.Context(), c.method, c.repository, c.path, nil, nil)
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, resp.Body)
		require.NoError(t, err)
		resp.Body.Close()
		require.Equal(t, c.want, resp.Proto, "%+v", c)
	}
}
