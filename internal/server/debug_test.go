package server_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func TestDebugEndpoints(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	debug := porttest.Address(t)
	r := configFile{
		http:      "debug: {addr: " + debug + "}",
		elliptics: onCluster(c),
		more:      "health: {storagedriver: {enabled: true, interval: 50ms, threshold: 1}}",
	}.start(t)
	pushBlob(t, r.url, []byte("hello"))

	for path, want := range map[string]string{
		"/debug/health":             "{}",
		"/debug/vars":               "memstats",
		"/debug/pprof/":             "goroutine",
		"/debug/pprof/heap?debug=1": "heap profile",
	} {
		b := anonymous(t).Expect(http.StatusOK, "GET", "http://"+debug+path, nil).Text()
		require.Contains(t, b, want, path)
		resp := anonymous(t).Do("GET", r.url+path, nil)
		require.Equal(t, http.StatusNotFound, resp.StatusCode, "%s for all clients", path)
	}

	// A load balancer sees the storage fail and recover.
	c.Stop(0)
	awaitResponse(t, "http://"+debug+"/debug/health", http.StatusServiceUnavailable, "storagedriver_elliptics", "the health check does not fail")
	resp := anonymous(t).Expect(http.StatusServiceUnavailable, "GET", r.url+"/v2/", nil)
	require.Contains(t, resp.Text(), "a health check is failing")
	require.Contains(t, resp.Text(), "storagedriver_elliptics")
	require.NotEmpty(t, resp.Header.Get("Retry-After"))
	c.Restart(0)
	awaitResponse(t, r.url+"/v2/", http.StatusOK, "", "the health check does not recover")
}

// The health check reports a group without nodes, which the registry tolerates, and the loss of the
// quorum.
func TestHealthReportsStorageState(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{metrics: true, elliptics: onCluster(c, 1, 2, 4)}.start(t)
	pushBlob(t, r.url, []byte("hello"))
	b := anonymous(t).Expect(http.StatusOK, "GET", r.debugURL+"/debug/health", nil).Text()
	require.JSONEq(t, `{"group 4": "no reachable node has it"}`, b)
	require.Contains(t, r.metrics(), "elliptics_registry_groups_missing 1\n")

	c.Stop(0)
	awaitResponse(t, r.debugURL+"/debug/health", http.StatusServiceUnavailable, `"storage"`, "two of three groups are gone, and health is blind")
	c.Restart(0)
	awaitResponse(t, r.debugURL+"/debug/health", http.StatusOK, "", "health does not recover")
}

func TestMissingGroupIsLoggedAtStartup(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	log := logged(t, configFile{elliptics: onCluster(c, 1, 2, 4)}.load(t))
	require.Contains(t, log, "no node has group 4 of storage.elliptics.groups: writes get 2 copies instead of 3")
	require.NotContains(t, logged(t, configFile{elliptics: onCluster(c, 1, 2, 3)}.load(t)), "no node has group")
}
