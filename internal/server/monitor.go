package server

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

const (
	// statusTimeout limits how long a request for the status waits for the checks. In a cluster, it
	// leaves enough time to query the state of all members, and then to wait up to
	// cluster.ReportTimeout for their lists of problems.
	statusTimeout = 12 * time.Second
	// recentTimeout limits how long a web page or a metrics scrape waits for the status. Such a
	// request normally gets cached results, and waits only for checks whose results are outdated.
	recentTimeout = 250 * time.Millisecond
)

// gracePeriods holds how long each kind of temporary condition may last before it is reported as a
// problem. Tests shorten these periods.
type gracePeriods struct {
	startup  time.Duration // for conditions that are normal just after a start
	task     time.Duration // for a background task that keeps failing
	scan     time.Duration // for a scanner that sends no results although images await a scan
	issuer   time.Duration // for an issuer whose keys cannot be read
	edit     time.Duration // for a changed configuration file that is not in effect
	upstream time.Duration // for an upstream registry that serves no tag
	source   time.Duration // for a request to a followed registry that does not finish
	backup   time.Duration // for a backup that lags, before its bucket is tested
	verdict  time.Duration // for a pull that a pull rule blocks, probably by mistake
	webhook  time.Duration // for an event that waits for a slow receiver
}

var defaultGrace = gracePeriods{
	startup: time.Minute, task: taskGrace, scan: time.Hour, issuer: time.Minute, edit: time.Minute,
	upstream: time.Minute, source: time.Minute, backup: 75 * time.Second, verdict: 90 * time.Second, webhook: time.Minute,
}

// monitor computes the status of the registry.
type monitor struct {
	metrics *registryMetrics
	grace   gracePeriods // may be changed only before the registry serves

	settings   *config.Settings // the settings of the start
	config     *config.Config
	storage    *backend.Storage
	host       *host
	ready      *readiness
	traffic    *watcher
	logs       *logOutputs
	tls        *serverTLS
	startFiles []startFile
	started    time.Time

	// local runs the checks that concern only this machine. shared runs the checks that concern the
	// whole registry.
	local, shared *problem.Monitor
	// explainsFailures reports whether a critical problem accounts for the recent failures.
	explainsFailures func(context.Context) bool

	losses        losses
	members       atomic.Pointer[[]problem.Machine] // the cluster's members, as clusterProblems last saw them
	dismissed     atomic.Pointer[[]string]          // the IDs of the dismissed problems, as they were last read
	failedReloads atomic.Pointer[[]problem.Problem] // the result of the last reload
	loaded        atomic.Pointer[config.Settings]   // the settings of the last successful reload, or of the start
}

// monitorOptions holds the parts of a server that a monitor checks.
type monitorOptions struct {
	host       *host
	ready      *readiness
	traffic    *watcher
	logs       *logOutputs
	tls        *serverTLS // nil without TLS
	startFiles []startFile
}

// newMonitor returns a monitor. In a cluster, it also answers the other members' requests for this
// member's problems.
func newMonitor(opt monitorOptions) *monitor {
	h := opt.host
	m := &monitor{
		grace: defaultGrace, started: time.Now(),
		settings: h.settings, config: h.settings.Config, storage: h.storage, host: h,
		ready: opt.ready, traffic: opt.traffic, logs: opt.logs, tls: opt.tls, startFiles: opt.startFiles,
	}
	m.loaded.Store(h.settings)
	m.explainsFailures = m.hasOutage
	var local, shared []problem.Source
	for _, source := range slices.Concat(m.problemSources(), m.traffic.problemSources()) {
		if source.Shared {
			shared = append(shared, source)
		} else {
			local = append(local, source)
		}
	}
	m.local = problem.NewMonitor(local...)
	m.shared = problem.NewMonitor(shared...)
	m.metrics = newRegistryMetrics(h, m.ready, m.recent)
	if c := m.storage.Cluster; c != nil {
		c.ServeReport(m.report)
	}
	return m
}

// reloaded must be called after the registry has applied the rules of a reloaded configuration.
func (m *monitor) reloaded(s *config.Settings) {
	m.loaded.Store(s)
	if c := m.storage.Cluster; c != nil {
		c.SetLoaded(loadedSettings(m.settings, s, m.host.pullRules.Trust()))
	}
}

func (m *monitor) isStarting() bool { return time.Since(m.started) < m.grace.startup }

// check runs all checks for problems now, and returns the resulting status.
func (m *monitor) check(ctx context.Context) problem.Status {
	status := m.status(ctx, statusTimeout, (*problem.Monitor).Check)
	if status.Verdict != string(problem.Critical) {
		status.Notices = append(status.Notices, m.unusedDismissals(ctx, status.Notices)...)
	}
	if status.Verdict != problem.OK || m.isStarting() {
		return status
	}
	// The status must never be more optimistic than /readyz, even if no check knows the reason.
	c := m.ready.condition(ctx)
	if c.Status == statusOK {
		return status
	}
	unexplained := problem.Incomplete.New("The health check reports: "+strings.Join(c.Reasons, "; "),
		"Check the status again in a minute. If the problem remains, read the log.")
	return problem.NewStatus(append(status.Notices, unexplained), status.Machines)
}

// recent returns the status for web pages and metrics. It is cheaper than the method check, because
// it reuses the result of each check until that result is outdated.
func (m *monitor) recent(ctx context.Context) problem.Status {
	return m.status(ctx, recentTimeout, (*problem.Monitor).Recent)
}

func (m *monitor) status(ctx context.Context, timeout time.Duration, list func(*problem.Monitor, context.Context) []problem.Problem) problem.Status {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	shared := make(chan []problem.Problem)
	go func() { shared <- list(m.shared, ctx) }()
	local := list(m.local, ctx)
	if m.storage.Cluster != nil {
		for i := range local {
			local[i].Machines = []string{m.storage.Cluster.Self().Name}
		}
	}
	problems := slices.Concat(local, <-shared)
	m.dismiss(ctx, problems)
	if members := m.members.Load(); members != nil {
		return problem.NewStatus(problems, *members)
	}
	return problem.NewStatus(problems, []problem.Machine{{Version: m.settings.Version}})
}

// dismiss turns the dismissed problems into notices. If the dismissals cannot be read in time, it
// uses the last known ones.
func (m *monitor) dismiss(ctx context.Context, problems []problem.Problem) {
	if !slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.ID != "" }) {
		return
	}
	if ids, err := m.storage.Dismissals(ctx); err == nil {
		m.dismissed.Store(&ids)
	}
	if ids := m.dismissed.Load(); ids != nil {
		problem.Dismiss(problems, *ids)
	}
}

// unusedDismissals reports the dismissals that match none of the notices. It reports nothing if the
// storage does not respond quickly, because other checks cover that.
func (m *monitor) unusedDismissals(ctx context.Context, notices []problem.Problem) []problem.Problem {
	ctx, cancel := context.WithTimeout(ctx, recentTimeout)
	defer cancel()
	ids, err := m.storage.Dismissals(ctx)
	if err != nil {
		return nil
	}
	return problem.UnusedDismissals(notices, ids)
}

// report returns this machine's version and its own problems, for another cluster member that is
// computing the status of the whole cluster.
func (m *monitor) report(ctx context.Context) cluster.Report {
	settings := m.agreedSettings(ctx)
	problems, notices := problem.SplitNotices(m.local.Check(ctx))
	return cluster.Report{Version: m.settings.Version, Problems: problems, Notices: notices, Settings: settings}
}

// close stops the checks and the background reads of the metrics.
func (m *monitor) close() {
	m.shared.Close()
	m.local.Close()
	m.metrics.close()
}
