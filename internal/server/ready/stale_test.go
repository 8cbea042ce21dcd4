package ready

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestRequestsThatMayBeStale(t *testing.T) {
	for _, c := range []struct {
		method, path string
		digests, all bool
	}{
		{"GET", "/v2/", true, true},
		{"GET", "/prefix/v2", true, true},
		{"GET", access.TokenPath, true, true},
		{"POST", "/prefix" + access.TokenPath, true, true},
		{"HEAD", "/v2/app/blobs/sha256:00", true, true},
		{"GET", "/docker.io/v2/app/manifests/sha256:00", true, true},
		{"GET", "/v2/app/manifests/latest", false, true},
		{"GET", "/v2/app/manifests/v2", false, true},
		{"GET", "/v2/app/manifests/token", false, true},
		{"GET", "/v2/app/tags/list", false, true},
		{"GET", "/v2/app/referrers/sha256:00", true, true},
		{"GET", "/v2/_catalog", false, false},
		{"GET", "/v2/app/blobs/uploads/id", false, false},
		{"PUT", "/v2/app/manifests/sha256:00", false, false},
		{"PUT", "/v2/app/manifests/token", false, false},
		{"DELETE", "/v2/app/blobs/sha256:00", false, false},
	} {
		r := httptest.NewRequest(c.method, c.path, nil)
		require.Equal(t, c.digests, mayBeStale(r, false), "%v", c)
		require.Equal(t, c.all, mayBeStale(r, true), "%v", c)
	}
}

func TestStaleResponse(t *testing.T) {
	respond := func(mode config.StaleReads, quorum bool, status int) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		WithStaleReads(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if reads := kv.StaleReadsOf(r.Context()); reads != nil && !quorum {
				reads.Use(&kv.NoQuorumError{Reachable: 2, Voters: 5})
			}
			http.Error(w, "the body", status)
		}), &config.Parameters{Cluster: []string{"reg1"}, StaleReads: mode}).ServeHTTP(w, httptest.NewRequest("GET", "/v2/app/blobs/sha256:00", nil))
		return w
	}
	require.Equal(t, http.StatusNotFound, respond(config.StaleDigests, true, http.StatusNotFound).Code)
	require.Empty(t, respond(config.StaleDigests, true, http.StatusOK).Header().Get("Warning"))
	require.Empty(t, respond(config.StaleNone, false, http.StatusOK).Header().Get("Warning"))
	require.Empty(t, respond("", false, http.StatusOK).Header().Get("Warning"), "the default permits no stale reads")
	require.Equal(t, staleWarning, respond(config.StaleDigests, false, http.StatusOK).Header().Get("Warning"))
	missing := respond(config.StaleDigests, false, http.StatusNotFound)
	require.Equal(t, http.StatusServiceUnavailable, missing.Code)
	require.Contains(t, missing.Body.String(), "no quorum: 2 of 5 machines are reachable, 3 are needed")
	require.NotContains(t, missing.Body.String(), "the body")
}
