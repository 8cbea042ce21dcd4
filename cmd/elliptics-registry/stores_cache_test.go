package main

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// While its upstream is down, the cache of an earlier version serves its listed and its public
// repository, withholds the one that was private, and still knows which tag has vanished.
func TestCacheOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "d54f2d3a-cache")
	address, stop := serveStore(t, dir)
	defer stop()
	require.NotEmpty(t, want.Pages)
	requirePages(t, address, want.Pages)
	requireAnswers(t, address, want.Answers)
	require.NotEmpty(t, want.Withheld)
	for _, a := range want.Withheld {
		resp := storeClient(t, address).Do(http.MethodGet, a.Path, nil, "Accept", clitest.OciImage)
		require.GreaterOrEqual(t, resp.StatusCode, http.StatusBadRequest, a.Path)
	}
	require.NotEmpty(t, want.Trail)
	requireTrail(t, address, want) // This registry has no bucket that could supply the records.
}
