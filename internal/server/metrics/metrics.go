package metrics

import (
	"net/http"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/storemetrics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// namespace is the prefix of every metric.
const namespace = storemetrics.Namespace

// Sources are the functions that provide values at each scrape. If a function is nil, the metrics
// that depend on it are omitted.
type Sources struct {
	Version, Commit string
	Problems        func() []problem.Problem
	Health          func() storemetrics.Health
	Cluster         func() (Cluster, bool) // returns false while the status is unknown
	Nodes           func() []elliptics.RemoteStatus
	Missing         func() []uint32 // the IDs of the Elliptics groups that have no reachable node
	Storage         func() store.Stats
	Stores          func() []node.StoreStatus // the stores of the embedded node
	Garbage         func() gc.Stats
	Checks          func() []Check
	Mirror          func() mirror.Stats
	Cache           func() mirrorcache.Stats
	Bucket          func() bucket.Status
	Follow          func() []follow.Status
	Violations      func() map[string]map[pullrules.Status]int // the number of violating images, by pull rule and status
	Tasks           func() []task.Status
	Queued          func() map[string]int // the number of waiting events for each webhook endpoint
	Lost            func() uint64         // the number of webhook events that were dropped
}

// Cluster is the status of a cluster, as one member sees it.
type Cluster struct {
	Machines, Votes, Up, Complete, Diverged int
	MayFail                                 int // how many more machines can fail before the cluster stops
	HasLeader, Split                        bool

	// The remaining fields describe the reporting member, rather than the whole cluster.
	IsLeader                             bool
	Term, Lag, MissingChunks, LostChunks uint64
	// Compared is when this member last finished comparing its data with the other members. It is
	// zero before the first comparison.
	Compared time.Time
}

// Check is the result of the last run of the maintenance command fsck or scrub.
type Check struct {
	Command        string // fsck or scrub
	Ended          time.Time
	Took           time.Duration
	Complete       bool
	Repaired, Left int
	UncheckedSince time.Time // the end of the last complete run, or of the first run
}

// Request is a completed request.
type Request struct {
	Route   string // the kind of path, such as "manifest"; one of a fixed set of names
	Method  string
	Status  int // the HTTP status that was sent to the client
	Aborted bool
	In, Out int64 // the sizes of the request body and the response body, in bytes
	Took    time.Duration
}

// Metrics holds the metrics of a registry. It is safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry

	requests                *prometheus.CounterVec
	duration                *prometheus.HistogramVec
	received, sent, aborted *prometheus.CounterVec
	inFlight                prometheus.Gauge
	repositories            *repositories
	distribution            *distribution
	recorders               memo.Cache[requestKind, func(Request)]
	scans                   atomic.Pointer[scanBacklog] // the backlog of vulnerability scans; nil until scanning has begun
}

// New returns a Metrics that reads its values from s. At most maxRepositories of the most used
// repositories get their own time series.
func New(s Sources, maxRepositories int) *Metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help}, labels)
	}
	m := &Metrics{
		registry: prometheus.NewPedanticRegistry(),
		requests: counter("http_requests_total", "Completed requests, by the status sent to the client.", "route", "method", "code"),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: namespace, Name: "http_request_duration_seconds",
			Help:    "Duration of requests, up to the last byte of the response.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
		}, []string{"route", "method"}),
		received:     counter("http_request_bytes_total", "Bytes of request bodies that were read.", "route"),
		sent:         counter("http_response_bytes_total", "Bytes of response bodies that were written.", "route"),
		aborted:      counter("http_responses_aborted_total", "Responses that were aborted after the status was sent.", "route"),
		inFlight:     prometheus.NewGauge(prometheus.GaugeOpts{Namespace: namespace, Name: "http_requests_in_flight", Help: "Requests in flight."}),
		repositories: newRepositories(maxRepositories),
		distribution: newDistribution(),
		recorders:    memo.Cache[requestKind, func(Request)]{Capacity: maxRecorders},
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Namespace: namespace, Name: "build_info", Help: "Always 1; the labels have the version of the program.",
		ConstLabels: prometheus.Labels{"version": s.Version, "commit": s.Commit, "goversion": runtime.Version()},
	})
	build.Set(1)
	m.registry.MustRegister(build, m.requests, m.duration, m.received, m.sent, m.aborted, m.inFlight, m.repositories,
		&collector{s, &m.scans}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	m.registry.MustRegister(m.distribution.collectors()...)
	return m
}

// Handler returns the handler for scrapes.
func (m *Metrics) Handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, Timeout: scrapeTimeout})
}

// scrapeTimeout matches the default scrape timeout of Prometheus.
const scrapeTimeout = 10 * time.Second

// Begin adds a request to the number of requests in flight. Done removes it again.
func (m *Metrics) Begin(route string) {
	m.inFlight.Inc()
	m.distribution.begin(route)
}

// Done records a completed request in the metrics.
func (m *Metrics) Done(r Request) {
	m.inFlight.Dec()
	kind := requestKind{route: r.Route, method: known(r.Method), status: r.Status}
	record, ok := m.recorders.Get(kind)
	if !ok {
		record = m.newRecorder(kind)
		m.recorders.Put(kind, record, 1)
	}
	record(r)
	if r.Aborted {
		m.aborted.WithLabelValues(r.Route).Inc()
	}
}

// requestKind has the labels of a request.
type requestKind struct {
	route, method string
	status        int
}

// maxRecorders exceeds the kinds of requests that a registry usually gets.
const maxRecorders = 1000

// newRecorder looks up the series of a kind of request, which costs more than updating them.
func (m *Metrics) newRecorder(kind requestKind) func(Request) {
	requests := m.requests.WithLabelValues(kind.route, kind.method, code(kind.status))
	duration := m.duration.WithLabelValues(kind.route, kind.method)
	received := m.received.WithLabelValues(kind.route)
	sent := m.sent.WithLabelValues(kind.route)
	recordAsDistribution := m.distribution.newRecorder(kind)
	return func(r Request) {
		requests.Inc()
		duration.Observe(r.Took.Seconds())
		received.Add(float64(r.In))
		sent.Add(float64(r.Out))
		recordAsDistribution(r)
	}
}

// known returns the label value for an HTTP method. Unknown methods become "other", because clients
// could otherwise create any number of series.
func known(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodPatch, http.MethodDelete, http.MethodOptions:
		return method
	}
	return "other"
}

func code(status int) string {
	if status < 100 || status > 599 {
		return "other"
	}
	const digits = "0123456789"
	return string([]byte{digits[status/100], digits[status/10%10], digits[status%10]})
}
