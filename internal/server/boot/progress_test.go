package boot

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Requests wait while the storage is being opened. If that takes long, health checks distinguish a
// startup in progress from a ready registry.
func TestStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewProgress([]uint32{1, 2, 3}, slog.New(slog.DiscardHandler))
		handler := s.Handler(func() http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "served") })
		})
		ask := func(path string) *httptest.ResponseRecorder {
			return registrytest.Record(handler, http.MethodGet, path, nil)
		}
		began := time.Now()
		require.Equal(t, http.StatusOK, ask("/livez").Code)
		require.Zero(t, time.Since(began), "on the clock of the test")

		s.report(2, 45, 100)
		require.Equal(t, http.StatusOK, ask("/startupz").Code)
		require.Equal(t, startWait, time.Since(began), "on the clock of the test")
		ready := ask("/readyz")
		require.Equal(t, http.StatusServiceUnavailable, ready.Code)
		require.JSONEq(t, `{"status":"unavailable","groups_needed":2,"groups":[],"reasons":["the registry is starting: group 2 has read 45% of its data"]}`, ready.Body.String())
		api := ask("/v2/")
		require.Equal(t, http.StatusServiceUnavailable, api.Code)
		require.Equal(t, "5", api.Header().Get("Retry-After"))
		require.Contains(t, api.Body.String(), "45%")

		s.Finish()
		require.Equal(t, "served", ask("/v2/").Body.String())
		require.Equal(t, "served", ask("/readyz").Body.String())
	})
}

// A request that arrives shortly before startup completes is served.
func TestRequestWaitsForTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewProgress([]uint32{1}, slog.New(slog.DiscardHandler))
		time.AfterFunc(startWait/2, s.Finish)
		w := registrytest.Record(s.Handler(http.NotFoundHandler), http.MethodGet, "/v2/", nil)
		require.Equal(t, http.StatusNotFound, w.Code)
	})
}
