package apiclient

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

func TestUnavailableRegistryGivesItsReason(t *testing.T) {
	for body, want := range map[string]string{
		`{"error": "no quorum"}`: "no quorum",
		`{"errors": [{"code": "UNAVAILABLE", "message": "recovering"}]}`: "recovering",
		`<h1>Service Unavailable</h1>`:                                   notTheAPI,
	} {
		got := decodeError(http.StatusServiceUnavailable, json.NewDecoder(strings.NewReader(body)))
		require.Equal(t, want, got.Message)
	}
}

func TestTimedOutChangeHasAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled, connection := net.Pipe()
		defer stalled.Close()
		var dialErr error
		transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return connection, dialErr }}
		anonymous := func(context.Context, bool) (user, password string, _ error) { return "", "", nil }
		c := New(&url.URL{Scheme: "http", Host: "127.0.0.1"}, anonymous, transport)
		const warning = "may still make the change"

		_, err := Do(t.Context(), c, ops.CreateToken, ops.CreateTokenRequest{})
		require.ErrorContains(t, err, warning)

		dialErr = &net.OpError{Op: "dial", Err: context.DeadlineExceeded}
		_, err = Do(t.Context(), c, ops.CreateToken, ops.CreateTokenRequest{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotContains(t, err.Error(), warning)
	})
}

func TestNullIsNoResult(t *testing.T) {
	var list *struct{}
	require.Error(t, decodeResult(json.NewDecoder(strings.NewReader(" null\n")), &list))
	require.NoError(t, decodeResult(json.NewDecoder(strings.NewReader("{}")), &list))
	require.NotNil(t, list)
}
