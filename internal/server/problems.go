package server

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// problemSources returns the checks that detect problems. Together, their results are the
// registry's status, which the command "status" shows. A feature that can have problems adds its
// check to this list.
func (s *Server) problemSources() []problem.Source {
	return []problem.Source{
		{Name: "the storage", Check: s.storageProblems},
		{Name: "the list of groups", Check: s.omittedGroupProblems, Interval: time.Minute},
		{Name: "the configuration", Check: s.reloadProblems},
		{Name: "the configuration file", Check: s.configFileProblems, Interval: 5 * time.Second},
		{Name: "the files of keys and CAs", Check: s.startFileProblems, Interval: 5 * time.Second},
		{Name: "the public address", Check: s.publicHostProblems},
		{Name: "the abandoned uploads", Check: s.abandonedUploadProblems, Interval: 5 * time.Second},
		{Name: "the address for logins", Check: s.realm.problems, Interval: 30 * time.Second},
		{Name: "the proxy", Check: s.droppedLogins.problems, Interval: 30 * time.Second},
		{Name: "the token server", Check: s.tokenServerProblems, Interval: time.Minute},
		{Name: "the CAs of clients", Check: s.newClientCACheck()},
		{Name: "the upstream registries", Check: s.upstreamProblems, Interval: 30 * time.Second},
		{Name: "the sources of followers", Check: s.stalledSourceProblems},
		{Name: "the bucket", Check: s.stalledBucketProblems, Shared: true, Interval: time.Minute},
		{Name: "the objects in the bucket", Check: s.newBucketSpotCheck(), Interval: 5 * time.Minute},
		{Name: "the webhooks", Check: s.webhookProblems},
		{Name: "the blocked pulls", Check: s.blockedPullProblems, Interval: 30 * time.Second},
		{Name: "the settings", Check: s.configNotices},
		{Name: "the former settings", Check: s.former.problems},
		{Name: "the unused rules", Check: s.unusedRuleProblems, Shared: true, Interval: checksInterval},
		{Name: "the recent failures", Check: s.failureProblems},
		{Name: "the refused requests", Check: s.refusalProblems},
		{Name: "the missing images", Check: s.emptyStorageProblems, Interval: 5 * time.Second},
		{Name: "the data directory", Check: s.newDirectoryCheck(), Interval: 5 * time.Second},
		{Name: "the password file", Check: s.newPasswordCheck(), Interval: 5 * time.Second},
		{Name: "the issuers", Check: s.issuerProblems, Interval: 30 * time.Second},
		{Name: "the signing keys", Check: s.unknownKeyNotices},
		{Name: "the administrators", Check: s.administratorProblems, Shared: true, Interval: checksInterval},
		{Name: "the expired tokens", Check: s.expiredTokenProblems, Shared: true, Interval: checksInterval},
		{Name: "the refused tokens", Check: s.host.tokens.PasswordChangeProblems, Interval: 30 * time.Second},
		{Name: "the outputs of the logs", Check: s.logProblems},
		{Name: "the audit log", Check: s.auditProblems},
		{Name: "the former backup", Check: s.droppedBackupProblems, Shared: true, Interval: checksInterval},
		{Name: "the certificate's name", Check: s.certificateNameProblems},
		{Name: "the cipher suites", Check: s.cipherSuiteProblems},
		{Name: "the background tasks", Check: s.taskProblems},
		{Name: "lost content", Check: s.lostContentProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the cluster", Check: s.clusterProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the cluster secret", Check: s.clusterSecretProblems, Interval: 5 * time.Second},
		{Name: "the backup", Check: s.backupProblems, Shared: true},
		{Name: "the recovery", Check: s.recoveryProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the certificate", Check: s.certificateProblems},
		{Name: "the scan results", Check: s.host.pullRules.UnscannedProblems, Shared: true, Interval: time.Minute},
		{Name: "the followed registries", Check: s.followProblems, Shared: true},
		{Name: "fsck and scrub", Check: s.maintenanceProblems, Shared: true, Interval: checksInterval},
		{Name: "the tokens", Check: s.tokenProblems, Shared: true, Interval: checksInterval},
		{Name: "the scans", Check: s.scanProblems, Shared: true, Interval: usageInterval},
		{Name: "the running images", Check: s.runningProblems, Shared: true, Interval: time.Minute},
		{Name: "the delayed tags", Check: s.delayProblems, Shared: true, Interval: time.Minute},
		{Name: "the pulls of delayed tags", Check: s.delayedPullProblems, Interval: 5 * time.Second},
		{Name: "the exceptions of pull rules", Check: s.host.pullRules.ExceptionProblems, Shared: true, Interval: 30 * time.Second},
		{Name: "the pull rules", Check: s.forecastProblems, Shared: true, Interval: usageInterval},
	}
}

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
	version string
	cluster *cluster.Cluster // nil unless this is a cluster member
	// local runs the checks that concern only this machine. shared runs the checks that concern the
	// whole registry.
	local, shared *problem.Monitor
	started       time.Time
	grace         gracePeriods
	members       atomic.Pointer[[]problem.Machine] // the cluster's members, as clusterProblems last saw them
	// explainsFailures reports whether a critical problem accounts for the recent failures.
	explainsFailures func(context.Context) bool
	// settings returns the settings that the members of a cluster compare.
	settings func(context.Context) map[string]cluster.Setting
	// readiness returns the response of /readyz.
	readiness func(context.Context) Condition
	// dismissals returns the IDs of the dismissed problems.
	dismissals func(context.Context) ([]string, error)
	dismissed  atomic.Pointer[[]string] // the last successful result of dismissals
}

func (s *Server) newMonitor() *monitor {
	var local, shared []problem.Source
	for _, source := range s.problemSources() {
		if source.Shared {
			shared = append(shared, source)
		} else {
			local = append(local, source)
		}
	}
	return &monitor{
		version: s.version, cluster: s.storage.Cluster, local: problem.NewMonitor(local...), shared: problem.NewMonitor(shared...),
		started: time.Now(), grace: defaultGrace, settings: s.agreedSettings,
		explainsFailures: s.hasOutage, readiness: s.ready.condition, dismissals: s.storage.Dismissals,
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
	c := m.readiness(ctx)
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
	if m.cluster != nil {
		for i := range local {
			local[i].Machines = []string{m.cluster.Self().Name}
		}
	}
	problems := slices.Concat(local, <-shared)
	m.dismiss(ctx, problems)
	if members := m.members.Load(); members != nil {
		return problem.NewStatus(problems, *members)
	}
	return problem.NewStatus(problems, []problem.Machine{{Version: m.version}})
}

// dismiss turns the dismissed problems into notices. If the dismissals cannot be read in time, it
// uses the last known ones.
func (m *monitor) dismiss(ctx context.Context, problems []problem.Problem) {
	if !slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.ID != "" }) {
		return
	}
	if ids, err := m.dismissals(ctx); err == nil {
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
	ids, err := m.dismissals(ctx)
	if err != nil {
		return nil
	}
	return problem.UnusedDismissals(notices, ids)
}

// report returns this machine's version and its own problems, for another cluster member that is
// computing the status of the whole cluster.
func (m *monitor) report(ctx context.Context) cluster.Report {
	settings := m.settings(ctx)
	problems, notices := problem.SplitNotices(m.local.Check(ctx))
	return cluster.Report{Version: m.version, Problems: problems, Notices: notices, Settings: settings}
}

func (m *monitor) close() {
	m.shared.Close()
	m.local.Close()
}

// clusterProblems reports the problems of the cluster as a whole, and the local problems of each
// other member.
func (s *Server) clusterProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.storage.Cluster == nil {
		return nil, nil
	}
	own := cluster.Report{Version: s.version, Settings: s.agreedSettings(ctx)}
	problems, members := s.storage.Cluster.Check(ctx, own, s.monitor.isStarting())
	s.monitor.members.Store(&members)
	return problems, nil
}
