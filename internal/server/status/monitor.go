package status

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
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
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

// GracePeriods holds how long each kind of temporary condition may last before it is reported as a
// problem. Tests shorten these periods.
type GracePeriods struct {
	Startup  time.Duration // for conditions that are normal just after a start
	Task     time.Duration // for a background task that keeps failing
	Scan     time.Duration // for a scanner that sends no results although images await a scan
	Issuer   time.Duration // for an issuer whose keys cannot be read
	Edit     time.Duration // for a changed configuration file that is not in effect
	Upstream time.Duration // for an upstream registry that serves no tag
	Source   time.Duration // for a request to a followed registry that does not finish
	Backup   time.Duration // for a backup that lags, before its bucket is tested
	Verdict  time.Duration // for a pull that a pull rule blocks, probably by mistake
	Webhook  time.Duration // for an event that waits for a slow receiver
}

var defaultGrace = GracePeriods{
	Startup: time.Minute, Task: ready.TaskGrace, Scan: time.Hour, Issuer: time.Minute, Edit: time.Minute,
	Upstream: time.Minute, Source: time.Minute, Backup: 75 * time.Second, Verdict: 90 * time.Second, Webhook: time.Minute,
}

// Monitor computes the status of the registry.
type Monitor struct {
	Metrics *Metrics
	Grace   GracePeriods // may be changed only before the registry serves

	settings   *config.Settings // the settings of the start
	config     *config.Config
	storage    *backend.Storage
	registry   *registry.Registry
	ready      *ready.Readiness
	traffic    *traffic.Watcher
	logs       *observe.LogOutputs
	tls        *certs.TLS
	startFiles []StartFile
	started    time.Time

	// local runs the checks that concern only this machine. shared runs the checks that concern the
	// whole registry.
	local, shared *problem.Monitor
	// explainsFailures reports whether a critical problem accounts for the recent failures.
	explainsFailures func(context.Context) bool

	crashingSince atomic.Pointer[time.Time]         // the first of the last loopCrashes crashes, or nil
	members       atomic.Pointer[[]problem.Machine] // the cluster's members, as clusterProblems last saw them
	dismissed     atomic.Pointer[[]string]          // the IDs of the dismissed problems, as they were last read
	failedReloads atomic.Pointer[[]problem.Problem] // the result of the last reload
	loaded        atomic.Pointer[config.Settings]   // the settings of the last successful reload, or of the start
}

// Options holds the parts of a server that a monitor checks.
type Options struct {
	Registry   *registry.Registry
	Ready      *ready.Readiness
	Traffic    *traffic.Watcher
	Logs       *observe.LogOutputs
	TLS        *certs.TLS // nil without TLS
	StartFiles []StartFile
	Extra      []problem.Source // the checks of features outside the server
}

// New returns a monitor. In a cluster, it also answers the other members' requests for this
// member's problems.
func New(opt Options) *Monitor {
	h := opt.Registry
	m := &Monitor{
		Grace: defaultGrace, started: time.Now(),
		settings: h.Settings, config: h.Settings.Config, storage: h.Storage, registry: h,
		ready: opt.Ready, traffic: opt.Traffic, logs: opt.Logs, tls: opt.TLS, startFiles: opt.StartFiles,
	}
	m.loaded.Store(h.Settings)
	m.explainsFailures = m.hasOutage
	var local, shared []problem.Source
	for _, source := range slices.Concat(m.problemSources(), m.traffic.ProblemSources(), opt.Extra) {
		if source.Shared {
			shared = append(shared, source)
		} else {
			local = append(local, source)
		}
	}
	m.local = problem.NewMonitor(local...)
	m.shared = problem.NewMonitor(shared...)
	m.Metrics = newMetrics(h, m.ready, m.Recent)
	if c := m.storage.Cluster; c != nil {
		c.ServeReport(m.report)
	}
	return m
}

// Reloaded must be called after the registry has applied the rules of a reloaded configuration.
func (m *Monitor) Reloaded(s *config.Settings) {
	m.loaded.Store(s)
	if c := m.storage.Cluster; c != nil {
		c.SetLoaded(digestsInEffect(m.settings, s, m.registry.PullRules.Trust()))
	}
}

func (m *Monitor) isStarting() bool { return time.Since(m.started) < m.Grace.Startup }

// Check runs all checks for problems now, and returns the resulting status.
func (m *Monitor) Check(ctx context.Context) problem.Status {
	status := m.statusOf(m.problems(ctx, statusTimeout, (*problem.Monitor).Check))
	if status.Verdict != string(problem.Critical) {
		status.Notices = append(status.Notices, m.unusedDismissals(ctx, status.Notices)...)
	}
	return m.withUnexplained(ctx, status)
}

// withUnexplained keeps a status from being more optimistic than /readyz, even if no check knows
// the reason.
func (m *Monitor) withUnexplained(ctx context.Context, status problem.Status) problem.Status {
	if status.Verdict != problem.OK {
		return status
	}
	c := m.ready.Condition(ctx)
	if c.Status == ready.StatusOK || m.isStarting() && c.Status != ready.StatusCopying {
		return status
	}
	unexplained := problem.Incomplete.New("The health check reports: "+strings.Join(c.Reasons, "; "),
		"Check the status again in a minute. If the problem remains, read the log.")
	list := append(slices.Clone(status.Notices), unexplained)
	problem.Demote(list, m.loaded.Load().Config.Status.Notices)
	return problem.NewStatus(list, status.Machines)
}

// Recent returns the status for web pages and metrics. It is cheaper than Check, because
// it reuses the result of each check until that result is outdated.
func (m *Monitor) Recent(ctx context.Context) problem.Status {
	return m.statusOf(m.problems(ctx, recentTimeout, (*problem.Monitor).Recent))
}

func (m *Monitor) problems(ctx context.Context, timeout time.Duration, list func(*problem.Monitor, context.Context) []problem.Problem) []problem.Problem {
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
	problems := m.withoutUnsafeAdvice(slices.Concat(local, <-shared))
	m.dismiss(ctx, problems)
	return problems
}

func (m *Monitor) statusOf(problems []problem.Problem) problem.Status {
	if members := m.members.Load(); members != nil {
		return problem.NewStatus(problems, *members)
	}
	return problem.NewStatus(problems, []problem.Machine{{Version: m.settings.Version}})
}

// dismiss turns the dismissed problems, and the warnings in status.notices, into notices. If the
// dismissals cannot be read in time, it uses the last known ones.
func (m *Monitor) dismiss(ctx context.Context, problems []problem.Problem) {
	problem.Demote(problems, m.loaded.Load().Config.Status.Notices)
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
func (m *Monitor) unusedDismissals(ctx context.Context, notices []problem.Problem) []problem.Problem {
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
func (m *Monitor) report(ctx context.Context) cluster.Report {
	settings := m.comparedSettings(ctx)
	list := m.local.Check(ctx)
	// The report omits the marks of AsRefusal and DismissiblePart, so apply them here.
	ctx, cancel := context.WithTimeout(ctx, recentTimeout)
	defer cancel()
	m.dismiss(ctx, list)
	problems, notices := problem.SplitNotices(list)
	return cluster.Report{Version: m.settings.Version, Problems: problems, Notices: notices, Settings: settings}
}

// Close stops the checks and the background reads of the metrics.
func (m *Monitor) Close() {
	m.shared.Close()
	m.local.Close()
	m.Metrics.close()
}
