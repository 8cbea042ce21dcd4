package driver

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/storemetrics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// scrapeTimeout limits how long a scrape waits for the groups. Prometheus waits for ten seconds.
const scrapeTimeout = 4 * time.Second

// exportMetrics adds the state of the groups to Prometheus's default registry, which Distribution
// serves. If a process has several drivers, only the first exports its state.
func exportMetrics(client *elliptics.Client, replicas *groups.KV, records *store.Records, catchesUp bool) (stop func()) {
	c := &metricsCollector{client: client, replicas: replicas, records: records}
	damage := problem.Source{Name: "damaged data", Check: c.damageProblems, Interval: 5 * time.Second}
	c.problems = problem.NewMonitor(append(groupcheck.Sources(records, catchesUp), damage)...)
	if prometheus.Register(c) != nil {
		return c.problems.Close
	}
	return func() {
		prometheus.Unregister(c)
		c.problems.Close()
	}
}

// metricsCollector is a prometheus.Collector that queries the groups at each scrape.
type metricsCollector struct {
	client   *elliptics.Client
	replicas *groups.KV
	records  *store.Records
	problems *problem.Monitor
}

func (c *metricsCollector) Describe(ch chan<- *prometheus.Desc) { storemetrics.Describe(ch) }

func (c *metricsCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	var wg sync.WaitGroup // A group that hangs must not delay the questions to the others.
	defer wg.Wait()
	wg.Go(func() { storemetrics.CollectHealth(ch, c.health(ctx)) })
	wg.Go(func() { storemetrics.CollectProblems(ch, c.problems.Recent(ctx)) })
	missing := 0
	for _, g := range c.replicas.Groups() {
		if len(c.client.Backends(g)) == 0 {
			missing++
		}
		wg.Go(func() {
			if disk, ok := storemetrics.FullestDisk(ctx, c.client, g); ok {
				storemetrics.CollectDisk(ch, disk)
			}
		})
	}
	storemetrics.CollectMissing(ch, missing)
	storemetrics.CollectNodes(ch, c.client.Remotes())
	storemetrics.CollectStorage(ch, c.records.Stats())
	storemetrics.CollectTasks(ch, c.records.Tasks().Statuses())
}

func (c *metricsCollector) health(ctx context.Context) storemetrics.Health {
	probes := c.records.Probe(ctx)
	c.replicas.RetryRefused(ctx)
	full, readOnly := c.replicas.Full(), c.replicas.ReadOnly()
	h := storemetrics.Health{Ready: quorum.CanRead(probes)}
	for _, p := range probes {
		g := storemetrics.GroupHealth{
			Group: p.Group, Up: p.Err == nil, Backfilling: p.Backfilling(),
			Full: slices.Contains(full, p.Group), ReadOnly: slices.Contains(readOnly, p.Group),
		}
		isImpaired := !g.Up || g.Backfilling || g.Full || g.ReadOnly || p.Outage.Nodes > 0
		h.Degraded = h.Degraded || (h.Ready && isImpaired)
		h.Groups = append(h.Groups, g)
	}
	return h
}

// damageProblems reports the data that reads have found damaged in too many replicas.
func (c *metricsCollector) damageProblems(ctx context.Context) ([]problem.Problem, error) {
	findings, err := c.records.Findings(ctx)
	if len(findings) == 0 {
		return nil, err
	}
	return []problem.Problem{groupcheck.Damaged.New("Stored data is damaged.", `Run "elliptics-registry fsck --repair".`)}, err
}
