package status

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// ProblemSources returns the checks that detect problems. Together, their results are the
// registry's status, which the command "status" shows. A feature that can have problems adds its
// check to this list.
func (m *Monitor) problemSources() []problem.Source {
	catchesUp := m.storage.Parameters.CatchUpLimit() > 0 && !options.ReadOnly(m.settings.Config)
	return append(groupcheck.Sources(m.registry.Records, catchesUp), []problem.Source{
		{Name: "the storage", Check: m.storageProblems},
		{Name: "the configuration", Check: m.reloadProblems},
		{Name: "the configuration file", Check: m.configFileProblems, Interval: 5 * time.Second},
		{Name: "the files of keys and CAs", Check: m.startFileProblems, Interval: 5 * time.Second},
		{Name: "the clock", Check: m.registry.Collector.Clock().Problems},
		{Name: "the recent crashes", Check: m.crashProblems},
		{Name: "the CAs of clients", Check: m.newClientCACheck()},
		{Name: "the upstream registries", Check: m.upstreamProblems, Interval: 30 * time.Second},
		{Name: "the logins of the cache's clients", Check: m.registry.Challenges.Notices},
		{Name: "the registries that the cache's clients name", Check: m.namespaceNotices},
		{Name: "the space of the cache", Check: m.registry.Cache.Notices},
		{Name: "the sources of followers", Check: m.stalledSourceProblems},
		{Name: "the bucket", Check: m.stalledBucketProblems, Shared: true, Interval: time.Minute},
		{Name: "the objects in the bucket", Check: m.missingObjectProblems, Interval: 5 * time.Minute},
		{Name: "the recent repairs", Check: m.repairNotices, Shared: true, Interval: time.Minute},
		{Name: "the webhooks", Check: m.webhookProblems},
		{Name: "the blocked pulls", Check: m.stuckPullProblems, Interval: 30 * time.Second},
		{Name: "the settings", Check: m.configNotices},
		{Name: "the unused rules", Check: m.unusedRuleProblems, Shared: true, Interval: checksInterval},
		{Name: "the recent failures", Check: m.failureProblems},
		{Name: "the data directory", Check: m.newDirectoryCheck(), Interval: 5 * time.Second},
		{Name: "the protections in the data directory", Check: m.registry.Files.Problems},
		{Name: "the data files", Check: m.lostRecordProblems, Interval: 5 * time.Second},
		{Name: "lost revocations", Check: m.suspensionProblems, Interval: 5 * time.Second},
		{Name: "garbage collection", Check: m.pendingLossProblems, Interval: 5 * time.Second},
		{Name: "the blocks", Check: m.registry.Images.DenylistProblems, Interval: 5 * time.Second},
		{Name: "the password file", Check: m.newPasswordCheck(), Interval: 5 * time.Second},
		{Name: "the accounts", Check: m.registry.Logins.Users.Problems, Interval: 30 * time.Second},
		{Name: "the teams", Check: m.suspendedTeamNotices, Shared: true, Interval: 5 * time.Second},
		{Name: "the access to teams", Check: m.exposedTeamProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the patterns of teams", Check: m.teamPatternNotices, Shared: true, Interval: 30 * time.Second},
		{Name: "the issuers", Check: m.issuerProblems, Interval: 30 * time.Second},
		{Name: "the signing keys", Check: m.unknownKeyNotices},
		{Name: "the administrators", Check: m.administratorProblems, Shared: true, Interval: checksInterval},
		{Name: "the expired tokens", Check: m.expiredTokenProblems, Shared: true, Interval: checksInterval},
		{Name: "the creators of tokens", Check: m.removedCreatorNotices, Shared: true, Interval: checksInterval},
		{Name: "the refused tokens", Check: m.registry.Tokens.PasswordChangeProblems, Interval: 30 * time.Second},
		{Name: "the outputs of the logs", Check: m.logs.Problems},
		{Name: "the audit log", Check: m.auditProblems},
		{Name: "the former backup", Check: m.droppedBackupProblems, Shared: true, Interval: checksInterval},
		{Name: "the certificate's name", Check: m.certificateNameProblems},
		{Name: "the cipher suites", Check: m.cipherSuiteProblems},
		{Name: "the background tasks", Check: m.taskProblems},
		{Name: "damaged files", Check: m.damagedFileNotices},
		{Name: "damaged data", Check: m.damageProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the cluster", Check: m.clusterProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the cluster secret", Check: m.clusterSecretProblems, Interval: 5 * time.Second},
		{Name: "the backup", Check: m.backupProblems, Shared: true},
		{Name: "the recovery", Check: m.recoveryProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the certificate", Check: m.certificateProblems},
		{Name: "the scan results", Check: m.unscannedProblems, Shared: true, Interval: time.Minute},
		{Name: "the followed registries", Check: m.followProblems, Shared: true},
		{Name: "fsck and scrub", Check: m.maintenanceProblems, Shared: true, Interval: checksInterval},
		{Name: "the tokens", Check: m.tokenProblems, Shared: true, Interval: checksInterval},
		{Name: "the scans", Check: m.scanProblems, Shared: true, Interval: usageInterval},
		{Name: "the budgets of retention rules", Check: m.registry.Collector.BudgetProblems, Shared: true, Interval: usageInterval},
		{Name: "the retention rules of teams", Check: m.registry.TeamRetention.Problems, Shared: true, Interval: 30 * time.Second},
		{Name: "the lengths of lists", Check: m.registry.Images.LengthProblems},
		{Name: "the running images", Check: m.runningProblems, Shared: true, Interval: time.Minute},
		{Name: "the blocks of running images", Check: m.newBlockedRunningCheck(), Shared: true, Interval: 5 * time.Second},
		{Name: "the delayed tags", Check: m.delayProblems, Shared: true, Interval: time.Minute},
		{Name: "the images that upstream has withdrawn", Check: m.lossNotices, Interval: 5 * time.Second},
		{Name: "the held tags", Check: m.heldTagNotices, Interval: 5 * time.Second},
		{Name: "the pulls of delayed tags", Check: m.delayedPullProblems, Interval: 5 * time.Second},
		{Name: "the exceptions of pull rules", Check: m.registry.PullRules.ExceptionProblems, Shared: true, Interval: 30 * time.Second},
		{Name: "the pull rules", Check: m.forecastProblems, Shared: true, Interval: usageInterval},
	}...)
}

// clusterProblems reports the problems of the cluster as a whole, and the local problems of each
// other member.
func (m *Monitor) clusterProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.storage.Cluster == nil {
		return nil, nil
	}
	own := cluster.Report{Version: m.settings.Version, Settings: m.comparedSettings(ctx)}
	problems, members := m.storage.Cluster.Check(ctx, own, m.isStarting())
	m.members.Store(&members)
	return problems, nil
}
