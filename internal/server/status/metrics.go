package status

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

const (
	// usageInterval is how long the metrics about repository sizes and quotas are cached.
	// checksInterval is the same for the metrics about fsck and scrub. After that time, the next
	// scrape starts to read them from the storage again.
	usageInterval  = 10 * time.Minute
	checksInterval = time.Minute
	// readRetryInterval is the delay before a failed read of metrics from the storage is retried.
	readRetryInterval = 15 * time.Second
	// readTimeout limits the duration of one background read of metrics from the storage.
	readTimeout = 5 * time.Minute
	// maxManifests limits how many manifests are read to measure the size of one repository. The
	// size of a repository with more manifests is measured only in part.
	maxManifests = 2000
)

// Metrics provides the metrics of a registry. Values that must be read from the storage are
// refreshed in the background when a scrape finds them outdated.
type Metrics struct {
	metrics *metrics.Metrics
	tasks   *task.Runner
	store   *images.Store
	read    func(ctx context.Context, name string) ([]byte, error)

	violations atomic.Pointer[map[string]map[pullrules.Status]int] // the number of images by rule and status

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu            sync.Mutex
	usage, checks periodicRead
	last          []metrics.Check
}

// periodicRead schedules the refresh of one set of metrics from the storage.
type periodicRead struct {
	running bool
	next    time.Time
}

func newMetrics(h *registry.Registry, state *ready.Readiness, status func(context.Context) problem.Status) *Metrics {
	s := h.Settings
	opened := h.Storage
	n := &Metrics{tasks: h.Records.Tasks(), store: h.Images, read: h.Records.Load}
	n.ctx, n.stop = context.WithCancel(context.Background())
	sources := metrics.Sources{
		Version: s.Version, Commit: s.Commit, Health: state.Metrics, Nodes: opened.Nodes, Missing: opened.MissingGroups, Checks: n.LastChecks,
		Storage: h.Records.Stats, Garbage: h.Collector.Stats, Mirror: h.MirrorStats, Follow: h.FollowStatus,
		Tasks: h.Records.Tasks().Statuses, Violations: n.lastViolations,
		Problems: func() []problem.Problem { return status(n.ctx).Problems },
	}
	sources.Queued, sources.Lost = h.Notifier.Queued, h.Notifier.Lost
	if opened.Cluster != nil {
		sources.Cluster = func() (metrics.Cluster, bool) { return ready.ClusterMetrics(opened.Cluster.Watched()) }
	}
	if h.Backup != nil {
		sources.Bucket = h.Backup.Status
	}
	if h.Cache != nil {
		sources.Cache = h.Cache.Stats
	}
	if opened.Node != nil {
		sources.Stores = opened.Node.Stores
	}
	n.metrics = metrics.New(sources, s.Config.Metrics.Repositories)
	return n
}

// Handler returns the handler that serves the metrics to Prometheus.
func (n *Metrics) Handler() http.Handler { return n.metrics.Handler() }

func (n *Metrics) Begun(x *observe.Exchange) { n.metrics.Begin(x.Route) }

func (n *Metrics) Ended(x *observe.Exchange) {
	route := x.Route
	if route == "page" && strings.HasSuffix(x.Request.URL.Path, "/ui/"+ops.UrgentScans.Path) {
		route = "urgent-scans" // An idle scanner's long waits would hide the latency of the pages.
	}
	n.metrics.Done(metrics.Request{
		Route: route, Method: x.Request.Method, Status: x.Status, Aborted: x.Aborted, In: x.In, Out: x.Out, Took: x.Took,
	})
}

// Event updates the counters of manifest pulls and pushes. HEAD requests and the requests of
// follower registries do not count as pulls.
func (n *Metrics) Event(method string, e api.Event) {
	switch {
	case e.Blob:
	case e.Action == api.ActionPull && method == "GET" && !e.Follower:
		n.metrics.Pulled(e.Repository)
	case e.Action == api.ActionPush:
		n.metrics.Pushed(e.Repository)
	}
}

// LastChecks returns the cached results of the last fsck and scrub runs. Because every scrape calls
// LastChecks, it is also the place that starts the background refresh of these results and of the
// usage metrics.
func (n *Metrics) LastChecks() []metrics.Check {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refresh("checks", &n.checks, checksInterval, func(ctx context.Context) error {
		_, err := n.readChecks(ctx)
		return err
	})
	n.refresh("usage", &n.usage, usageInterval, n.readUsage)
	return slices.Clone(n.last)
}

// lastViolations returns the numbers of images that violate pull rules, by rule and status. The
// numbers come from the last run of forecastProblems, and are nil before its first run.
func (n *Metrics) lastViolations() map[string]map[pullrules.Status]int {
	if counts := n.violations.Load(); counts != nil {
		return *counts
	}
	return nil
}

// refresh calls readValues in the background if the values are outdated. The caller must hold n.mu.
func (n *Metrics) refresh(name string, r *periodicRead, interval time.Duration, readValues func(context.Context) error) {
	if r.running || time.Now().Before(r.next) || n.ctx.Err() != nil {
		return
	}
	r.running = true
	n.wg.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, readTimeout)
		defer cancel()
		err := readValues(ctx)
		n.tasks.TaskFor("metrics", name).Report(n.ctx, err)
		n.mu.Lock()
		defer n.mu.Unlock()
		if err != nil {
			interval = min(interval, readRetryInterval)
		}
		r.running, r.next = false, time.Now().Add(interval)
	})
}

// readChecks reads and caches the results of the last fsck and scrub runs.
func (n *Metrics) readChecks(ctx context.Context) ([]metrics.Check, error) {
	runs, err := backend.LastRuns(ctx, n.read)
	if err != nil {
		return nil, err
	}
	list := make([]metrics.Check, 0, len(runs))
	for _, r := range runs {
		list = append(list, metrics.Check{
			Command: r.Command, Ended: r.Ended, Took: r.Took, Complete: r.Complete, Repaired: r.Repaired, Left: r.Left,
			UncheckedSince: r.UncheckedSince(),
		})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = list
	return list, nil
}

func (n *Metrics) readUsage(ctx context.Context) error {
	total, err := n.store.RepositoryCount(ctx)
	if err != nil {
		return err
	}
	n.metrics.Catalogued(total)
	for _, name := range n.metrics.MostUsed() {
		u, err := n.store.Usage(ctx, name, maxManifests)
		if err != nil {
			return err
		}
		n.metrics.Used(name, u)
	}
	quotas, err := usage.New(n.store).Quotas(ctx, "")
	if err == nil {
		n.metrics.SetQuotas(quotas)
	}
	return err
}

// close stops the background reads.
func (n *Metrics) close() {
	n.mu.Lock()
	n.stop()
	n.mu.Unlock()
	n.wg.Wait()
}
