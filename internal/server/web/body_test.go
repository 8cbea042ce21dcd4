package web

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/adminapi"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// postMeasured posts a JSON body, and returns the status and the bytes that were allocated.
func (s *site) postMeasured(pattern string, body io.Reader) (status int, allocated int64) {
	path := strings.NewReplacer("POST ", "", "{reference...}", "app@"+digest.FromString("").String()).Replace(pattern)
	r := httptest.NewRequest(http.MethodPost, path, body)
	r.Header.Set("Content-Type", route.JSONType)
	w := httptest.NewRecorder()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s.handler.ServeHTTP(w, r)
	runtime.ReadMemStats(&after)
	return w.Code, int64(after.TotalAlloc - before.TotalAlloc)
}

// hostileBodies returns bodies within limit bytes that are costly to decode, for each parameter.
func hostileBodies(accepted route.Parameters, limit int) (bodies []string) {
	for _, name := range append(accepted.Names(), "unknown") {
		if name == "report" { // A scan has its lists one level down.
			entries := strings.Repeat(`{},`, min(limit/3, adminapi.MaxUploadEntries/2)-100)
			for _, list := range []string{"packages", "findings"} {
				long := fmt.Sprintf(`{"report":{%q:[%s{}]`, list, entries)
				// In the second body, a repeated name replaces the long list.
				bodies = append(bodies, long+`}}`, fmt.Sprintf(`%s,%q:[]}}`, long, list))
			}
			continue
		}
		bodies = append(bodies, fmt.Sprintf(`{%q:[%s"a"]}`, name, strings.Repeat(`"a",`, min(limit, 2<<20)/4-100)))
	}
	return bodies
}

// No route holds a large body of a viewer without the permission, and none decodes a body into many
// times its size. The test is not parallel, because it measures the allocations of the process.
func TestEveryRouteBoundsItsBody(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	s := newAPIClient(t, withTokens).site
	// Allocations add up, so they include every discarded step of a growing buffer.
	const maxGrowth, slack = 20, 4 << 20
	never := func(string, string) bool { return false }
	permitted := access.Viewer{Name: "alice", Users: true, Admin: true, May: func(string, string) bool { return true }}
	stranger := access.Viewer{Users: true, May: never, MaySomewhere: func(string) bool { return false }}
	reader := stranger
	reader.Name = "bob"
	for pattern := range bodyRules {
		require.Contains(t, s.handler.router.Routes, pattern)
	}
	for pattern, accepted := range s.handler.router.Routes {
		if !strings.HasPrefix(pattern, http.MethodPost) {
			continue
		}
		limit := bodyRules[pattern].MaxBytes()
		for _, body := range hostileBodies(accepted, int(limit)) {
			s.people.viewer = permitted
			status, allocated := s.postMeasured(pattern, strings.NewReader(body))
			require.Equal(t, http.StatusBadRequest, status, "%s %.30s", pattern, body)
			require.Less(t, allocated, int64(maxGrowth*len(body)+slack), "%s %.30s", pattern, body)
		}
		if limit == route.SmallBody {
			continue
		}
		for _, viewer := range []access.Viewer{stranger, reader} {
			if bodyRules[pattern].Permitted(&viewer) {
				require.Contains(t, pattern, "/tokens/", "only tokens need no permission")
				continue
			}
			s.people.viewer = viewer
			status, allocated := s.postMeasured(pattern, strings.NewReader(strings.Repeat(" ", int(limit))))
			require.Contains(t, []int{http.StatusUnauthorized, http.StatusForbidden}, status, pattern)
			require.Less(t, allocated, int64(regularBody), pattern)
		}
	}
}
