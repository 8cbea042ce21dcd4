package metrics_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/storemetrics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// everything returns sources that provide every metric.
func everything() metrics.Sources {
	now := time.Unix(1e9, 0)
	buckets := make([]uint64, len(elliptics.LatencyBuckets())+1)
	return metrics.Sources{
		Problems: func() []problem.Problem {
			return []problem.Problem{{Code: "of-a-later-version", Severity: problem.Warning}}
		},
		Version: "1.0", Commit: "abc",
		Health: func() storemetrics.Health {
			return storemetrics.Health{Groups: []storemetrics.GroupHealth{{Group: 1, Up: true}}}
		},
		Cluster: func() (metrics.Cluster, bool) { return metrics.Cluster{Machines: 3}, true },
		Missing: func() []uint32 { return nil },
		Nodes: func() []elliptics.RemoteStatus {
			return []elliptics.RemoteStatus{{Address: "db1:1025:2", Stats: elliptics.RequestStats{Buckets: buckets}}}
		},
		Storage: func() store.Stats {
			return store.Stats{Stats: quorum.Stats{Need: 1, Groups: []quorum.GroupStats{{Group: 1, Repaired: map[string]uint64{"record": 1}}}}}
		},
		Stores:  func() []node.StoreStatus { return []node.StoreStatus{{Group: 1, Open: true}} },
		Garbage: func() gc.Stats { return gc.Stats{Last: now, Completed: now} },
		Mirror: func() mirror.Stats {
			return mirror.Stats{Limits: []remote.Limit{{Registry: "docker.io", Total: 100, Remaining: 76}}}
		},
		Bucket: func() bucket.Status { return bucket.Status{State: bucket.StateInSync, Counted: true} },
		Follow: func() []follow.Status { return []follow.Status{{Name: "hq"}} },
		Tasks:  func() []task.Status { return []task.Status{{Name: "webhook", Target: "deploy", LastSuccess: now}} },
		Violations: func() map[string]map[pullrules.Status]int {
			return map[string]map[pullrules.Status]int{"production": {}}
		},
		Queued: func() map[string]int { return map[string]int{"deploy": 1} },
		Checks: func() []metrics.Check { return []metrics.Check{{Command: "fsck", Ended: now}} },
		Cache:  func() mirrorcache.Stats { return mirrorcache.Stats{Space: 1} },
	}
}

func scrape(t *testing.T, m *metrics.Metrics) string {
	t.Helper()
	w := httptest.NewRecorder()
	m.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, w.Code, w.Body.String())
	return w.Body.String()
}

// scrapeEverything returns the output of a registry that has a value for every metric.
func scrapeEverything(t *testing.T) string {
	m := metrics.New(everything(), 20)
	m.Begin("blob")
	m.Done(metrics.Request{Route: "blob", Method: "GET", Status: 200, Aborted: true})
	m.Pulled("hello")
	m.Used("hello", images.Usage{Tags: 1})
	m.Catalogued(1)
	m.SetScans(1, time.Now())
	m.SetQuotas([]usage.QuotaUsage{{MaxBytes: 1, MaxTags: 1}})
	m.SetTokens([]metrics.Token{{Owner: "robot:ci", ID: "1"}})
	return scrape(t, m)
}

// All metrics in the dashboard and the alerts are exported.
func TestNamesInUseAreExported(t *testing.T) {
	exported := scrapeEverything(t)
	name := regexp.MustCompile(`elliptics_registry_[a-z_]+`)
	for _, file := range []string{"alerts.yml", "alerts_test.yml", "recommended.yml", "dashboard.json"} {
		text, err := os.ReadFile("../../../deploy/monitoring/" + file)
		require.NoError(t, err)
		names := name.FindAllString(string(text), -1)
		require.NotEmpty(t, names, file)
		for _, n := range names {
			require.Regexp(t, `(?m)^`+n+`[ {]`, exported, "%s names %s", file, n)
		}
	}
}

// Dashboards for Distribution's registry work with this registry.
func TestNamesOfDistribution(t *testing.T) {
	m := metrics.New(everything(), 20)
	m.Begin("upload")
	m.Begin("upload")
	m.Begin("referrers") // Distribution has no such route
	m.Done(metrics.Request{Route: "upload", Method: "PATCH", Status: 202, In: 3000, Took: time.Second})
	m.Done(metrics.Request{Route: "referrers", Method: "GET", Status: 200})
	text := scrape(t, m)
	for _, line := range []string{
		`registry_http_requests_total{code="202",handler="blob_upload_chunk",method="patch"} 1`,
		`registry_http_request_duration_seconds_sum{handler="blob_upload_chunk",method="patch"} 1`,
		`registry_http_request_size_bytes_bucket{handler="blob_upload_chunk",le="4096"} 1`,
		`registry_http_response_size_bytes_sum{handler="blob_upload_chunk"} 0`,
		`registry_http_in_flight_requests{handler="blob_upload_chunk"} 1`,
	} {
		require.Contains(t, text, "\n"+line+"\n")
	}
	require.Equal(t, 1, strings.Count(text, "\nregistry_http_requests_total{"))
}

// The number of time series is bounded, however many repositories, nodes, methods, and statuses
// there are. The most used repositories have their own series.
func TestBoundedSeries(t *testing.T) {
	s := everything()
	list := make([]elliptics.RemoteStatus, 1000)
	for i := range list {
		list[i] = elliptics.RemoteStatus{Address: strconv.Itoa(i), Stats: elliptics.RequestStats{Buckets: make([]uint64, len(elliptics.LatencyBuckets())+1)}}
	}
	s.Nodes = func() []elliptics.RemoteStatus { return list }
	m := metrics.New(s, 5)
	for i := range 25_000 {
		m.Pulled("rare/" + strconv.Itoa(i))
		m.Pushed("popular")
	}
	for i := range 1000 {
		m.Begin("blob")
		m.Done(metrics.Request{Route: "blob", Method: "M" + strconv.Itoa(i), Status: 1000 + i})
	}
	text := scrape(t, m)
	require.Equal(t, 5, strings.Count(text, "\nelliptics_registry_repository_pulls_total{"))
	require.Contains(t, text, "\nelliptics_registry_repository_pushes_total{repository=\"popular\"} 25000\n")
	require.Contains(t, text, "\nelliptics_registry_pulls_total 25000\n")
	require.Equal(t, 200, strings.Count(text, "\nelliptics_registry_node_up{"))
	require.Contains(t, text, "\nelliptics_registry_nodes_unshown 800\n")
	require.Equal(t, 1, strings.Count(text, "\nelliptics_registry_http_requests_total{"))
	require.Len(t, m.MostUsed(), 5)
	require.Empty(t, metrics.New(s, 0).MostUsed())
}
