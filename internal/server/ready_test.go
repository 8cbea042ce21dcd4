package server_test

import (
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// scrape returns the registry's own metrics by name and labels, without histogram buckets. Node
// addresses are replaced by their index.
func (r *running) scrape(c *ellipticstest.Cluster) map[string]string {
	r.t.Helper()
	series := make(map[string]string)
	for line := range strings.Lines(r.metrics()) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "elliptics_registry_") || strings.Contains(line, "_bucket{") {
			continue
		}
		at := strings.LastIndexByte(line, ' ')
		name := line[:at]
		for i, remote := range c.Remotes() {
			name = strings.ReplaceAll(name, `node="`+remote+`"`, fmt.Sprintf(`node="%d"`, i+1))
		}
		name = regexp.MustCompile(`goversion="[^"]*"`).ReplaceAllString(name, `goversion="…"`)
		series[name] = line[at+1:]
	}
	return series
}

// states matches the metrics whose exact value is in the golden files.
var states = regexp.MustCompile(`_(ready|degraded|group_up|group_backfilling|group_full|group_read_only|node_up|groups|groups_needed)(\{|$)`)

// reviewed matches the metrics that appear only after the first garbage collection. On a slow
// machine, that collection may finish during the test.
var reviewed = regexp.MustCompile(`_(garbage_bytes|review_last_run_\w+)(\{|$)`)

// golden formats metrics for a golden file. Counters are reduced to 0 or "some".
func golden(series map[string]string) string {
	counts := regexp.MustCompile(`_(quorum_failures_total|quarantines_total|group_quorum_failures_total|node_request_errors_total\{.*refused.*)(\{|$)`)
	var b strings.Builder
	for _, s := range slices.Sorted(maps.Keys(series)) {
		switch value := series[s]; {
		case reviewed.MatchString(s):
		case strings.HasPrefix(s, "elliptics_registry_task_"): // these appear with each task's first attempt
		case strings.HasPrefix(s, "elliptics_registry_problems"): // every feature adds its codes
		case states.MatchString(s):
			fmt.Fprintln(&b, s, value)
		case counts.MatchString(s) && value != "0":
			fmt.Fprintln(&b, s, "some")
		case counts.MatchString(s):
			fmt.Fprintln(&b, s, 0)
		default:
			fmt.Fprintln(&b, s)
		}
	}
	return b.String()
}

// requireGolden waits until the metrics match a golden file. It must wait because a request is
// counted only shortly after its response.
func requireGolden(t *testing.T, name string, scrape func() map[string]string) {
	t.Helper()
	file := filepath.Join("testdata", "metrics-"+name+".txt")
	if goldentest.Updating() {
		time.Sleep(time.Second)
		filetest.Write(t, file, golden(scrape()))
	}
	want := filetest.Read(t, file)
	got := ""
	for range 300 {
		if got = golden(scrape()); got == want {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	require.Equal(t, strings.Split(want, "\n"), strings.Split(got, "\n"), goldentest.Advice)
}

// requireReady waits until /readyz gives the expected response on both the main and the debug
// address.
func (r *running) requireReady(status int, body string) {
	r.t.Helper()
	for _, url := range []string{r.url, r.debugURL} {
		require.EventuallyWithT(r.t, func(t *assert.CollectT) {
			resp, err := registrytest.New(nil, url).Try("GET", "/readyz", nil)
			require.NoError(t, err)
			require.Equal(t, body, strings.TrimSpace(resp.Text()))
			require.Equal(t, status, resp.StatusCode)
		}, 30*time.Second, 10*time.Millisecond)
	}
}

// TestReadyAndMetrics checks health and metrics in four states: healthy, one group down, a majority
// down, and all disks full.
func TestReadyAndMetrics(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{metrics: true, elliptics: onCluster(c, 1, 2, 3)}.start(t)
	// Do exactly one push and one pull, so that the counts are deterministic.
	blob := pushBlob(t, r.url, []byte("hello"))
	manifest := registrytest.NewManifest(registrytest.NewBlob(v1.MediaTypeEmptyJSON, "hello"))
	anonymous(t).Expect(http.StatusCreated, "PUT", r.url+"/v2/hello/manifests/1", manifest.Content, "Content-Type", manifest.MediaType)
	anonymous(t).Do("GET", r.url+"/v2/hello/manifests/1", nil)
	anonymous(t).Do("GET", blob, nil)

	for _, path := range []string{"/livez", "/startupz"} {
		b := anonymous(t).Expect(http.StatusOK, "GET", r.url+path, nil).Text()
		require.JSONEq(t, `{"status":"ok"}`, b)
		anonymous(t).Expect(http.StatusMethodNotAllowed, "POST", r.url+path, nil)
	}
	r.requireReady(http.StatusOK,
		`{"status":"ok","groups_needed":2,"groups":[{"group":1,"state":"up"},{"group":2,"state":"up"},{"group":3,"state":"up"}]}`)
	var series map[string]string
	requireSoon(t, func() bool { // metrics read from the storage appear in a later scrape
		series = r.scrape(c)
		return series[`elliptics_registry_repository_tags{repository="hello"}`] == "1" &&
			series[`elliptics_registry_http_requests_total{code="200",method="GET",route="blob"}`] == "1"
	}, "the repository metrics do not appear")
	require.Equal(t, "1", series[`elliptics_registry_repository_pulls_total{repository="hello"}`])
	require.Equal(t, "1", series[`elliptics_registry_repository_pushes_total{repository="hello"}`])
	require.Equal(t, fmt.Sprint(5+manifest.Size), series[`elliptics_registry_repository_size_bytes{repository="hello"}`])
	require.Equal(t, "1", series[`elliptics_registry_http_requests_total{code="201",method="PUT",route="manifest"}`])
	require.Equal(t, fmt.Sprint(manifest.Size), series[`elliptics_registry_http_request_bytes_total{route="manifest"}`])
	scraped := func() map[string]string { return r.scrape(c) }
	requireGolden(t, "ok", scraped)

	full := make([]*ellipticstest.Failure, 0, 3)
	for i := range 3 {
		full = append(full, c.Fail(i, wire.CmdWrite, -1, node.Fault{Status: wire.ErrNoSpace}))
	}
	anonymous(t).Expect(http.StatusServiceUnavailable, "PUT", r.url+"/v2/hello/manifests/2", manifest.Content, "Content-Type", manifest.MediaType)
	resp := anonymous(t).Do("GET", blob, nil)
	require.Equal(t, http.StatusOK, resp.StatusCode, "pulls work")
	r.requireReady(http.StatusOK,
		`{"status":"degraded","groups_needed":2,"groups":[{"group":1,"state":"full"},{"group":2,"state":"full"},{"group":3,"state":"full"}],`+
			`"reasons":["group 1 has no space left","group 2 has no space left","group 3 has no space left","too few groups have space: only pulls work"]}`)
	requireGolden(t, "full", scraped)
	require.Equal(t, "1", scraped()[`elliptics_registry_http_requests_total{code="503",method="PUT",route="manifest"}`], "counted as the client got it")
	for _, f := range full {
		f.Stop()
	}
	pushBlob(t, r.url, []byte("room again"))

	c.Stop(2)
	r.requireReady(http.StatusOK,
		`{"status":"degraded","groups_needed":2,"groups":[{"group":1,"state":"up"},{"group":2,"state":"up"},{"group":3,"state":"away"}],`+
			`"reasons":["group 3 does not answer","unreachable nodes: 1"]}`)
	requireGolden(t, "group-unreachable", scraped)

	c.Stop(1)
	r.requireReady(http.StatusServiceUnavailable,
		`{"status":"unavailable","groups_needed":2,"groups":[{"group":1,"state":"up"},{"group":2,"state":"away"},{"group":3,"state":"away"}],`+
			`"reasons":["group 2 does not answer","group 3 does not answer","unreachable nodes: 2","1 of 3 groups answer, but 2 are needed"]}`)
	resp = anonymous(t).Do("GET", r.url+"/livez", nil)
	require.Equal(t, http.StatusOK, resp.StatusCode, "the process is live, because a restart would not help")
	anonymous(t).Expect(http.StatusServiceUnavailable, "GET", blob, nil)
	requireGolden(t, "majority-unreachable", scraped)

	c.Restart(1)
	c.Restart(2)
	r.requireReady(http.StatusOK,
		`{"status":"ok","groups_needed":2,"groups":[{"group":1,"state":"up"},{"group":2,"state":"up"},{"group":3,"state":"up"}]}`)
}

// While a group is being backfilled, the registry is degraded. That group cannot take the place of
// another group that is down.
func TestReadyWhileBackfilling(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	settings := configFile{metrics: true, elliptics: onCluster(c, 1, 2, 3)}.load(t)
	markInSync(t, c, settings, 2, 3)
	c.Fail(0, wire.CmdIterator, -1, node.Fault{Status: wire.ErrAgain}) // the backfill never ends
	r := run(t, settings)
	blob := pushBlob(t, r.url, []byte("hello"))

	const backfilling = `"group 1 is not part of the quorum until it is backfilled"`
	r.requireReady(http.StatusOK,
		`{"status":"degraded","groups_needed":2,"groups":[{"group":1,"state":"backfilling"},{"group":2,"state":"up"},{"group":3,"state":"up"}],"reasons":[`+backfilling+`]}`)
	series := r.scrape(c)
	require.Equal(t, "1", series[`elliptics_registry_group_backfilling{group="1"}`])
	require.Equal(t, "0", series[`elliptics_registry_group_backfilling{group="2"}`])

	c.Stop(1)
	r.requireReady(http.StatusServiceUnavailable,
		`{"status":"unavailable","groups_needed":2,"groups":[{"group":1,"state":"backfilling"},{"group":2,"state":"away"},{"group":3,"state":"up"}],"reasons":[`+backfilling+
			`,"group 2 does not answer","the backfill waits for a node of group 2; start it or, if it is gone permanently, replace it",`+
			`"unreachable nodes: 1","pulls fail because too few groups are in sync and have all their nodes"]}`)
	b := anonymous(t).Expect(http.StatusServiceUnavailable, "GET", blob, nil).Text()
	require.Contains(t, b, "group 1 has a new or wiped disk")
}

// Pulls fail while any node of the only group is down, so the registry is not ready. The result
// does not depend on which node owns the key that the health check probes.
func TestNotReadyWithoutANode(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1)
	r := configFile{elliptics: onCluster(c, 1)}.start(t)
	becomes := func(status int) {
		awaitResponse(t, r.url+"/readyz", status, "", fmt.Sprint("/readyz does not return ", status))
	}
	for i := range 2 {
		becomes(http.StatusOK)
		pushBlob(t, r.url, []byte{byte(i)})
		c.Stop(i)
		becomes(http.StatusServiceUnavailable)
		c.Restart(i)
	}
}

// A group that has refused writes is probed again, so it is reported as healthy again even if no
// client pushes.
func TestReadyAgain(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{metrics: true, elliptics: onCluster(c, 1, 2, 3)}.start(t)
	const ok = `{"status":"ok","groups_needed":2,"groups":[{"group":1,"state":"up"},{"group":2,"state":"up"},{"group":3,"state":"up"}]}`
	// A background task marks new groups as in sync, and a group that refuses needs a backfill.
	requireSoon(t, func() bool {
		return !slices.ContainsFunc(r.Storage().Store().Probe(t.Context()), func(p quorum.Probe) bool { return !p.State.InSync })
	}, "the groups are not marked as in sync")
	for _, refusal := range []struct {
		status              wire.Status
		state, reason, lack string
	}{
		{wire.ErrNoSpace, "full", "has no space left", "have space"},
		{wire.ErrReadOnly, "read-only", "is read-only, as after a disk error", "take writes"},
	} {
		failures := []*ellipticstest.Failure{
			c.Fail(0, wire.CmdWrite, -1, node.Fault{Status: refusal.status}),
			c.Fail(1, wire.CmdWrite, -1, node.Fault{Status: refusal.status}),
		}
		anonymous(t).Expect(http.StatusServiceUnavailable, "POST", r.url+"/v2/hello/blobs/uploads/?digest="+digestOf([]byte("hello")), []byte("hello"))
		r.requireReady(http.StatusOK, fmt.Sprintf(
			`{"status":"degraded","groups_needed":2,"groups":[{"group":1,"state":"%[1]s"},{"group":2,"state":"%[1]s"},{"group":3,"state":"up"}],`+
				`"reasons":["group 1 %[2]s","group 2 %[2]s","too few groups %[3]s: only pulls work"]}`, refusal.state, refusal.reason, refusal.lack))
		name := "elliptics_registry_group_" + strings.ReplaceAll(refusal.state, "-", "_")
		numbers := r.scrape(c)
		require.Equal(t, "1", numbers[name+`{group="1"}`])
		require.Equal(t, "0", numbers[name+`{group="3"}`])
		for _, f := range failures {
			f.Stop()
		}
		r.requireReady(http.StatusOK, ok)
	}
}

// Health checks need no password.
func TestHealthWithoutPassword(t *testing.T) {
	t.Parallel()
	r := configFile{http: "prefix: /registry/", elliptics: oneGroup(t), more: loginsOf(t)}.start(t)
	for path, want := range map[string]int{"/registry/v2/": 401, "/readyz": 200, "/livez": 200, "/startupz": 200, "/metrics": 404, "/debug/health": 404} {
		anonymous(t).Expect(want, "GET", r.url+path, nil)
	}
}

// The embedded node's disk metrics are reported for every group that it stores.
func TestMetricsOfEmbeddedNode(t *testing.T) {
	t.Parallel()
	debug := porttest.Address(t)
	configFile{http: "debug: {addr: " + debug + ", prometheus: {enabled: true, path: /numbers}}"}.start(t)
	b := anonymous(t).Expect(http.StatusOK, "GET", "http://"+debug+"/numbers", nil).Text()
	for _, name := range []string{"disk_size_bytes", "disk_free_bytes", "store_size_bytes", "store_live_bytes", "store_records", "store_read_only"} {
		require.Contains(t, b, "\nelliptics_registry_"+name+`{group="1"} `)
	}
	require.Contains(t, b, "\ngo_goroutines ")
	require.Contains(t, b, "\nprocess_resident_memory_bytes ")
	require.NotContains(t, b, "\nregistry_", "numbers of Distribution, which serves nothing here")
}
