package server

import (
	"context"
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
