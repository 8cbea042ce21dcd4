package server

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSuccessAllocatesNothingInTheFailures(t *testing.T) {
	f := newFailures()
	x := &exchange{request: httptest.NewRequest(http.MethodGet, "/v2/app/manifests/1", nil), route: "manifest", status: http.StatusOK}
	require.Zero(t, testing.AllocsPerRun(100, func() { f.ended(x) }))
}

// A response that the server breaks off is a failure, although its status is 200.
func TestBrokenResponseIsAFailure(t *testing.T) {
	f := newFailures()
	handler := observe(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusOK)
		panic(http.ErrAbortHandler)
	}), "", trustedProxies{}, []observer{f})
	require.Panics(t, func() {
		handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v2/app/blobs/sha256:0", nil))
	})
	entries := f.requests.Entries()
	require.Len(t, entries, 1)
	require.Equal(t, "an incomplete response", entries[0].Message)
}
