package remote

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	"oras.land/oras-go/v2/registry/remote/errcode"
)

// Concurrent requests that wait for the same token receive the same error.
func TestFailedRedactsACopyOfTheError(t *testing.T) {
	upstream, err := NewEndpoint(EndpointOptions{URL: "https://registry.example.com"})
	require.NoError(t, err)
	upstream.login.Password = "SECRET"
	shared := &errcode.ErrorResponse{StatusCode: http.StatusUnauthorized, Errors: errcode.Errors{{Code: "WRONG_SECRET"}}}
	require.ErrorContains(t, upstream.Failed(shared), "wrong [redacted]")
	require.Equal(t, "WRONG_SECRET", shared.Errors[0].Code)
}
