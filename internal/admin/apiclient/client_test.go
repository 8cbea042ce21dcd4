package apiclient

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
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

func TestEarlierRegistryGetsTheReportWithoutItsSystem(t *testing.T) {
	var stored []byte
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "application/json")
		if strings.Contains(string(body), `"system"`) {
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, `{"code": "unknown_parameter", "error": "unknown field"}`)
			return
		}
		stored = body
		_, _ = io.WriteString(w, "{}")
	}))
	defer server.Close()
	base, err := url.Parse(server.URL)
	require.NoError(t, err)
	anonymous := func(context.Context, bool) (string, string, error) { return "", "", nil }
	report := &scan.Report{Scanner: "trivy", System: scan.System{Support: scan.Unsupported}}
	require.NoError(t, New(base, anonymous, &http.Transport{}).StoreScan(t.Context(), "app", "sha256:0", scan.Upload{Report: report}))
	require.Contains(t, string(stored), "trivy")
	require.Equal(t, scan.Unsupported, report.System.Support, "the report is reused for other repositories")
}
