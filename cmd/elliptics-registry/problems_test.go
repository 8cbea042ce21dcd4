package main

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/stabletest"
)

func problemCodes() (codes []string) {
	for _, kind := range problem.Kinds() {
		codes = append(codes, kind.Code)
	}
	return codes
}

// Problem codes never change, because scripts and alert routing rules rely on them.
func TestProblemsAreStable(t *testing.T) { stabletest.Check(t, "problems", problemCodes()) }

// Each problem has a test that reaches the state, follows the remedy, and sees the problem
// disappear.
func TestEveryProblemIsRehearsed(t *testing.T) {
	t.Parallel()
	call := regexp.MustCompile(`\.Rehearse\(t, "([^"]+)"`)
	rehearsed := make(map[string]bool)
	for _, dir := range []string{"cmd", "internal", "e2e"} {
		require.NoError(t, filepath.WalkDir(filepath.Join("../..", dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, "_test.go") {
				return err
			}
			source, err := os.ReadFile(path)
			for _, m := range call.FindAllSubmatch(source, -1) {
				rehearsed[string(m[1])] = true
			}
			return err
		}))
	}
	for _, code := range problemCodes() {
		assert.True(t, rehearsed[code], "no test passes %q to problemtest.Registry.Rehearse", code)
	}
}

// problemsOfAlerts maps the name of an alert to the code of the problem that reports the same
// condition.
var problemsOfAlerts = map[string]string{
	"RegistryNotReady":               "registry-unavailable",
	"RegistryClusterWeak":            "cluster-machine-down",
	"RegistryClusterNoLeader":        "cluster-no-quorum",
	"RegistryClusterNotInSync":       "cluster-degraded",
	"RegistryClusterLags":            "cluster-degraded",
	"RegistryClusterMissesChunks":    "cluster-degraded",
	"RegistryClusterDiverged":        "cluster-diverged",
	"RegistryGroupAway":              "storage-unreachable",
	"RegistryNodeAway":               "storage-unreachable",
	"RegistryGroupBackfilling":       "storage-backfilling",
	"RegistryGroupFull":              "storage-full",
	"RegistryDiskNearlyFull":         "storage-nearly-full",
	"RegistryStoreReadOnly":          "storage-read-only",
	"RegistryContentLost":            "storage-content-lost",
	"RegistryBackupLags":             "backup-behind",
	"RegistryBackupNeedsAttention":   "backup-needs-attention",
	"RegistryFollowerLags":           "follow-behind",
	"RegistryFollowerNeedsAttention": "follow-differs",
	"RegistryTaskFails":              "task-failing",
	"RegistryGarbageStays":           "task-failing",
	"RegistryImagesWillBeRefused":    "pull-rule-will-refuse",
	"RegistryScrubOverdue":           "maintenance-overdue",
	"RegistryProblemsLeft":           "maintenance-damage-left",
	"RegistryTokenExpires":           "token-expiring",
}

// alertsWithoutProblems says why the remaining alerts have no matching problem.
var alertsWithoutProblems = map[string]string{
	"RegistryHasProblem":        "it is the alert for all problems",
	"RegistryDown":              "a process that is down reports nothing, so status exits with 3",
	"RegistryClusterElections":  "it needs the rate of a counter over half an hour, which only Prometheus records",
	"RegistryErrors":            "it needs the rate of failed requests, and has no single cause or remedy",
	"RegistryQuorumFailures":    "it needs the rate of a counter; a lasting lack of a majority is registry-unavailable",
	"RegistryGroupMissesWrites": "it needs the rate of a counter; the causes are storage-unreachable, storage-full, and storage-read-only",
	"RegistryGroupLags":         "a slow group does not delay clients, and becomes storage-unreachable if it misses the probe",
}

func TestEveryAlertHasAProblem(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile("../../deploy/monitoring/alerts.yml")
	require.NoError(t, err)
	var alerts []string
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllSubmatch(rules, -1) {
		alerts = append(alerts, string(m[1]))
	}
	explained := slices.AppendSeq(slices.Collect(maps.Keys(problemsOfAlerts)), maps.Keys(alertsWithoutProblems))
	require.ElementsMatch(t, explained, alerts, "define a problem instead of a new alert")
	require.Subset(t, problemCodes(), slices.Collect(maps.Values(problemsOfAlerts)))
}
