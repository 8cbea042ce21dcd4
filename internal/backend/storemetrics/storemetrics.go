// Package storemetrics defines the Prometheus metrics that both the registry and the storage driver
// export: those of the groups, the nodes, the background tasks, and the problems.
package storemetrics

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Namespace is the prefix of every metric.
const Namespace = "elliptics_registry"

// maxNodes limits the number of Elliptics nodes that get their own time series, because the storage
// can have any number of nodes.
const maxNodes = 200

// Health is the state that /readyz reports.
type Health struct {
	Ready, Degraded bool
	Groups          []GroupHealth
}

// GroupHealth is the state of an Elliptics group, which is one replica of the data.
type GroupHealth struct {
	Group                           uint32
	Up, Full, ReadOnly, Backfilling bool
}

var (
	readyDesc        = desc("ready", "0 if /readyz reports the status unavailable or the storage has no quorum, otherwise 1.")
	degradedDesc     = desc("degraded", "Whether a component that requests can do without is unreachable or full: 1 or 0.")
	groupUpDesc      = desc("group_up", "Whether a group replied to the last check: 1 or 0.", "group")
	groupFull        = desc("group_full", "Whether a group has no space for writes: 1 or 0.", "group")
	groupReadOnly    = desc("group_read_only", "Whether a group refuses writes because it is read-only, as after a disk error: 1 or 0.", "group")
	groupBackfilling = desc("group_backfilling", "Whether a group has a new or wiped disk, and is not part of the quorum until it is backfilled: 1 or 0.", "group")

	nodeUp       = desc("node_up", "Whether a node is connected: 1 or 0.", "node")
	nodeConns    = desc("node_connections", "Connections to a node.", "node")
	nodeRequests = desc("node_requests_total", "Completed requests to a node.", "node")
	nodeErrors   = desc("node_request_errors_total", "Requests to a node without a reply in time (unanswered) or with an error (refused).", "node", "reason")
	nodeInFlight = desc("node_requests_in_flight", "Requests to a node in flight.", "node")
	nodeDuration = desc("node_request_duration_seconds", "Duration of answered requests to a node.", "node")
	nodesUnshown = desc("nodes_unshown", "Nodes without separate series, because there are too many.")

	groupsDesc    = desc("groups", "Configured groups, each with a replica.")
	missingGroups = desc("groups_missing", "Configured groups without a reachable node.")
	needDesc      = desc("groups_needed", "Groups that must reply to a storage request.")
	quorumDesc    = desc("quorum_failures_total", "Storage operations that failed because too few groups replied.", "operation")
	quarantines   = desc("quarantines_total", "Files and records that were quarantined because no group had their complete content.")
	lagDesc       = desc("group_lag_seconds", "How long a group has been slower than the others; 0 if it is not.", "group")
	missedDesc    = desc("group_missed_writes_total", "Writes that failed in a group and succeeded in a majority.", "group")
	groupQuorum   = desc("group_quorum_failures_total", "Operations without a majority that failed in this group, too.", "group")
	hedgedDesc    = desc("group_hedged_reads_total", "Reads of content that were also sent to another group because this one was slow.", "group")
	repairsDesc   = desc("group_repairs_total", "Repairs of missing, outdated or damaged data in a group.", "group", "kind")
	memoryDesc    = desc("transfer_memory_bytes", "Memory used by uploads and downloads.", "direction")
	memoryLimit   = desc("transfer_memory_limit_bytes", "Memory limit for all uploads and downloads.", "direction")
	transfersDesc = desc("transfers", "Uploads and downloads in progress.", "direction")

	taskRuns    = desc("task_runs_total", "Attempts of a background task, by result.", "task", "target", "result")
	taskSuccess = desc("task_last_success_timestamp_seconds", "Time of the last success of a background task in this process.", "task", "target")
	taskFailing = desc("task_failing_seconds", "How long a background task has failed without a success; 0 if it is not failing.", "task", "target")

	problemsDesc = desc("problems", "Problems of the whole registry, as the command status lists them.", "code", "severity")
)

// Describe sends the descriptors of this package's metrics, as a prometheus.Collector must.
func Describe(ch chan<- *prometheus.Desc) {
	for _, d := range descs {
		ch <- d
	}
}

// CollectMissing exports the number of configured groups that have no reachable node.
func CollectMissing(ch chan<- prometheus.Metric, groups int) {
	ch <- gauge(missingGroups, float64(groups))
}

// CollectHealth exports the state of the registry and its groups.
func CollectHealth(ch chan<- prometheus.Metric, h Health) {
	ch <- gauge(readyDesc, truth(h.Ready))
	ch <- gauge(degradedDesc, truth(h.Degraded))
	for _, g := range h.Groups {
		ch <- gauge(groupUpDesc, truth(g.Up), groupName(g.Group))
		ch <- gauge(groupFull, truth(g.Full), groupName(g.Group))
		ch <- gauge(groupReadOnly, truth(g.ReadOnly), groupName(g.Group))
		ch <- gauge(groupBackfilling, truth(g.Backfilling), groupName(g.Group))
	}
}

// CollectNodes exports the connections and requests of each node.
func CollectNodes(ch chan<- prometheus.Metric, nodes []elliptics.RemoteStatus) {
	ch <- gauge(nodesUnshown, float64(max(0, len(nodes)-maxNodes)))
	for _, n := range nodes[:min(len(nodes), maxNodes)] {
		s := n.Stats
		ch <- gauge(nodeUp, truth(n.Connections > 0), n.Address)
		ch <- gauge(nodeConns, float64(n.Connections), n.Address)
		ch <- count(nodeRequests, s.Requests, n.Address)
		ch <- count(nodeErrors, s.Unanswered, n.Address, "unanswered")
		ch <- count(nodeErrors, s.Refused, n.Address, "refused")
		ch <- gauge(nodeInFlight, float64(s.InFlight), n.Address)
		buckets, answered := make(map[float64]uint64), uint64(0)
		for i, upTo := range elliptics.LatencyBuckets() {
			answered += s.Buckets[i]
			buckets[upTo.Seconds()] = answered
		}
		answered += s.Buckets[len(s.Buckets)-1]
		ch <- prometheus.MustNewConstHistogram(nodeDuration, answered, s.Total.Seconds(), buckets, n.Address)
	}
}

// CollectStorage exports the counters of a store.
func CollectStorage(ch chan<- prometheus.Metric, s store.Stats) {
	ch <- gauge(groupsDesc, float64(len(s.Groups)))
	ch <- gauge(needDesc, float64(s.Need))
	ch <- count(quorumDesc, s.ReadFailures, "read")
	ch <- count(quorumDesc, s.WriteFailures, "write")
	ch <- count(quarantines, s.Quarantined)
	for _, g := range s.Groups {
		name := groupName(g.Group)
		ch <- gauge(lagDesc, g.Behind.Seconds(), name)
		ch <- count(missedDesc, g.Missed, name)
		ch <- count(groupQuorum, g.QuorumFailures, name)
		ch <- count(hedgedDesc, g.Hedged, name)
		for kind, n := range g.Repaired {
			ch <- count(repairsDesc, n, name, kind)
		}
	}
	for direction, m := range map[string]store.MemoryStats{"upload": s.Uploads, "download": s.Downloads} {
		ch <- gauge(memoryDesc, float64(m.Used), direction)
		ch <- gauge(memoryLimit, float64(m.Limit), direction)
		ch <- gauge(transfersDesc, float64(m.Streams), direction)
	}
}

// CollectTasks exports the results of background tasks.
func CollectTasks(ch chan<- prometheus.Metric, tasks []task.Status) {
	for _, t := range tasks {
		ch <- count(taskRuns, t.Successes, t.Name, t.Target, "success")
		ch <- count(taskRuns, t.Failures, t.Name, t.Target, "failure")
		ch <- gauge(taskFailing, t.FailingFor().Seconds(), t.Name, t.Target)
		if !t.LastSuccess.IsZero() {
			ch <- gauge(taskSuccess, float64(t.LastSuccess.UnixMilli())/1000, t.Name, t.Target)
		}
	}
}

// CollectProblems exports the number of problems of each kind.
func CollectProblems(ch chan<- prometheus.Metric, problems []problem.Problem) {
	counts := make(map[problem.Kind]int)
	for _, kind := range problem.Kinds() {
		if kind.Severity != problem.Notice {
			counts[kind] = 0
		}
	}
	// Count the problems by kind. This can add kinds that problem.Kinds does not list, because
	// cluster members that run another version may report other problem codes.
	for _, p := range problems {
		counts[problem.Kind{Code: p.Code, Severity: p.Severity}]++
	}
	for kind, n := range counts {
		ch <- gauge(problemsDesc, float64(n), kind.Code, string(kind.Severity))
	}
}

// descs holds the descriptors that the function desc has created.
var descs []*prometheus.Desc

func desc(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc(prometheus.BuildFQName(Namespace, "", name), help, labels, nil)
	descs = append(descs, d)
	return d
}

func count(d *prometheus.Desc, n uint64, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}

func gauge(d *prometheus.Desc, v float64, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func groupName(g uint32) string { return strconv.FormatUint(uint64(g), 10) }
