package observe

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// All storage reads of one HTTP request share a single read barrier. The barrier is taken after the
// request has begun.
func TestReadsAreAsOfTheirRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asOf time.Time
		handler := Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Millisecond)
			asOf = kv.ReadTime(r.Context())
		}), "", TrustedProxies{}, nil)
		for range 2 {
			began, w := time.Now(), httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v2/", nil))
			require.Equal(t, http.StatusOK, w.Code)
			assert.Equal(t, began, asOf)
		}
	})
}
