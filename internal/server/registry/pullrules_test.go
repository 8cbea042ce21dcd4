package registry

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// Clients do not retry after 403, so only a certain verdict may cause it.
func TestUncertainRefusalIsTemporary(t *testing.T) {
	requireTemporary := func(err error, text string) {
		t.Helper()
		var problem *api.Problem
		require.ErrorAs(t, err, &problem)
		w := httptest.NewRecorder()
		problem.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.NotEmpty(t, w.Header().Get("Retry-After"))
		require.Contains(t, w.Body.String(), text)
		require.Regexp(t, `^299 - "([ !#-~]|\\")*"$`, w.Header().Get("Warning"))
		require.Contains(t, w.Header().Get("Warning"), text)
	}
	var reads kv.StaleReads
	ctx, refused := kv.WithStaleReads(t.Context(), &reads), pullrules.Violation{Rule: "production", Status: pullrules.Refused}
	require.ErrorIs(t, pullRefusal(ctx, refused), images.ErrDenied)
	requireTemporary(pullRefusal(ctx, pullrules.Violation{Status: pullrules.Undecided, Reason: "it has not been scanned yet\r\n\x1b \"é"}), "not been scanned")
	reads.Use(&kv.NoQuorumError{Reachable: 1, Voters: 3})
	requireTemporary(pullRefusal(ctx, refused), "no quorum")
}
