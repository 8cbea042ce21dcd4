package remote

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRedirectWithinTheAPIStaysWithUpstream(t *testing.T) {
	upstream, err := NewEndpoint(EndpointOptions{URL: "https://registry.example.com"})
	require.NoError(t, err)
	for target, want := range map[string]bool{
		"https://registry.example.com/v2/renamed/manifests/1": false,
		"https://registry.example.com/login":                  true,
		"https://objects.example.com/v2/app/blobs/1":          true,
	} {
		r, err := http.NewRequest(http.MethodGet, target, nil)
		require.NoError(t, err)
		r.Response = &http.Response{StatusCode: http.StatusFound}
		require.Equal(t, want, upstream.isRedirected(r), target)
	}
}

func TestOnlyAPathBelowTheAPINamesAProject(t *testing.T) {
	const host = "https://registry.example.com"
	for path, want := range map[string]string{
		"":            "/v2/library/app",
		"/v2/":        "/v2/library/app",
		"/v2/hub":     "/v2/hub/library/app",
		"/v2/a/hub/":  "/v2/a/hub/library/app",
		"/hub":        "/hub/v2/library/app",
		"/api/v2/hub": "/api/v2/hub/v2/library/app",
		"/v2/hub/v2/": "/v2/hub/v2/library/app",
	} {
		u, err := NewEndpoint(EndpointOptions{URL: host + path, Name: "docker.io"})
		require.NoError(t, err)
		require.Equal(t, host+want, u.URL.JoinPath("v2", u.wireName("app")).String(), path)
	}
}
