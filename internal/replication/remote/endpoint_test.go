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
