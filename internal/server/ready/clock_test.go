package ready

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A machine that boots with an unset clock serves reads, and refuses changes until the clock is
// set.
func TestChangesWaitForTheTime(t *testing.T) {
	now := time.Unix(60, 0)
	h := Gate(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }), RequireClock(func() time.Time { return now }))
	ask := func(method string) *httptest.ResponseRecorder {
		return registrytest.Record(h, method, "/v2/r/blobs/uploads/", nil)
	}
	for _, method := range []string{"POST", "PUT", "PATCH", "DELETE"} {
		w := ask(method)
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.NotEmpty(t, w.Header().Get("Retry-After"))
		require.Contains(t, w.Body.String(), "1970-01-01T00:01:00Z")
	}
	for _, method := range []string{"GET", "HEAD", "OPTIONS"} {
		require.Equal(t, http.StatusAccepted, ask(method).Code)
	}
	now = time.Now() // simulate the time being set from the network
	require.Equal(t, http.StatusAccepted, ask("PUT").Code)
}
