package httperr_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

func TestRedirectsDoNotRevealTheirURL(t *testing.T) {
	for _, location := range []string{"/%zz?key=", "/loop?key=", "ftp://127.0.0.1/"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", location+secrettest.Marker)
			w.WriteHeader(http.StatusTemporaryRedirect)
		}))
		t.Cleanup(server.Close)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
		require.NoError(t, err)
		response, err := server.Client().Do(request)
		if err == nil {
			require.NoError(t, response.Body.Close())
		}
		require.ErrorContains(t, err, secrettest.Marker, location)
		secrettest.CheckLog(t, location, httperr.WithoutURL(err).Error())
	}
}
