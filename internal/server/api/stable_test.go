package api

import (
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

func TestRoutesAreStable(t *testing.T) {
	paths := []string{
		"/v2", "/v2/", "/v2/_catalog", "/v2/NAME/tags/list", "/v2/NAME/manifests/REFERENCE", "/v2/NAME/blobs/DIGEST",
		"/v2/NAME/blobs/uploads", "/v2/NAME/blobs/uploads/", "/v2/NAME/blobs/uploads/ID", "/v2/NAME/referrers/DIGEST",
		"/v2/_elliptics/follow/summary", "/v2/NAME/_elliptics/follow/inventory", "/v2/NAME/_elliptics/follow/delta/BASE/DIGEST",
	}
	var lines []string
	seen := make(map[kind]bool)
	for _, path := range paths {
		r, ok := parseRoute(path)
		require.True(t, ok, path)
		seen[r.kind] = true
		lines = append(lines, path+" "+strings.Join(methods[r.kind], " "))
	}
	for k := range methods {
		require.True(t, seen[k], "kind %d of paths: add one to this test", k)
	}
	for _, f := range stabletest.Fields(reflect.TypeFor[item]()) {
		lines = append(lines, "errors[]."+f)
	}
	stabletest.Check(t, "api", lines)
}
