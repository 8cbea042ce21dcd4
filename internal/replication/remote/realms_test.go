package remote

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyTrustedRealmsGetTheLogin(t *testing.T) {
	var realm atomic.Pointer[string]
	var logins atomic.Int32
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token":
			logins.Add(1)
			fmt.Fprint(w, `{"token":"valid"}`)
		case r.Header.Get("Authorization") != "Bearer valid":
			w.Header().Set("WWW-Authenticate", `Bearer realm="`+*realm.Load()+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	registry, listed, other := httptest.NewServer(handler), httptest.NewServer(handler), httptest.NewServer(handler)
	defer registry.Close()
	defer listed.Close()
	defer other.Close()
	logIn := func(at string, trusted ...string) error {
		realm.Store(&at)
		up, err := NewEndpoint(EndpointOptions{
			URL: registry.URL, TrustedRealms: trusted,
			Credentials: func(context.Context, bool) (string, string, error) { return "cache", "s3cr3t", nil },
		})
		require.NoError(t, err)
		defer up.Close()
		return up.CheckLogin(t.Context())
	}
	require.ErrorContains(t, logIn(other.URL, listed.URL), "add it to proxy.trustedrealms")
	require.Zero(t, logins.Load())
	require.NoError(t, logIn(listed.URL, listed.URL+"/"))
	require.NoError(t, logIn(registry.URL, listed.URL))
	require.NoError(t, logIn(other.URL))
}
