package metrics

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// maxNodes limits the number of Elliptics nodes that get their own time series, because the storage
// can have any number of nodes.
const maxNodes = 200

// descs holds the descriptors of all metrics that are read at scrape time. The function desc
// appends each descriptor that it creates.
var descs []*prometheus.Desc

func desc(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc(prometheus.BuildFQName(namespace, "", name), help, labels, nil)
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

	reviewRuns    = desc("review_runs_total", "Garbage collection runs of this registry, by result.", "result")
	reviewEnded   = desc("review_last_run_timestamp_seconds", "Time of the last garbage collection run of this registry.")
	reviewSuccess = desc("review_last_success_timestamp_seconds", "Time of the last complete garbage collection run of any registry in the cluster, as far as this one knows.")
	reviewFailed  = desc("review_last_run_failed", "Whether the last garbage collection run of this registry failed: 1 or 0.")
	reviewTook    = desc("review_last_run_duration_seconds", "Duration of the last garbage collection run of this registry.")
	reviewWaiting = desc("review_waiting", "Checks that the last garbage collection run of this registry has postponed.")
	reviewRemoved = desc("review_removed_total", "Objects removed by garbage collection in this registry.", "kind")
	reviewBytes   = desc("review_removed_bytes_total", "Bytes of the blobs removed by garbage collection in this registry.")
	trashWaiting  = desc("trash_waiting", "Deleted contents that remained in the trash after the last garbage collection run of this registry.")
	garbageBytes  = desc("garbage_bytes", "Bytes of unreferenced data that is not removed yet, updated every few hours: "+
		"data that can be undeleted or awaits garbage collection (waiting), and data in the trash (trash).", "state")
	trashRemoved  = desc("trash_removed_chunks_total", "Chunks of deleted content removed by this registry.")
	checkEnded    = desc("check_last_run_timestamp_seconds", "End of the last run of fsck or scrub, on any machine.", "command")
	checkTook     = desc("check_last_run_duration_seconds", "Duration of the last run of fsck or scrub.", "command")
	checkComplete = desc("check_last_run_complete", "Whether the last run of fsck or scrub was complete: 1 or 0.", "command")
	checkProblems = desc("check_last_run_problems", "Problems that the last run of fsck or scrub has repaired or left.", "command", "state")
	diskSize      = desc("disk_size_bytes", "Size of the file system of a group in the embedded node.", "group")
	diskFree      = desc("disk_free_bytes", "Free space on the file system of a group in the embedded node.", "group")
	storeBytes    = desc("store_size_bytes", "Size of the files of a group in the embedded node.", "group")
	storeLive     = desc("store_live_bytes", "Bytes of live data in the files of a group in the embedded node.", "group")
	storeRecords  = desc("store_records", "Records of a group in the embedded node.", "group")
	storeReadOnly = desc("store_read_only", "Whether a group in the embedded node is read-only: 1 or 0.", "group")

	mirrorRequests = desc("mirror_requests_total", "Requests for manifests and blobs to a pull-through cache: "+
		"served from the cache (hit), fetched from upstream (miss), or tags served from the cache because upstream was unreachable (stale).", "result")
	mirrorLimit   = desc("mirror_pulls_limit", "Pulls that an upstream registry permits in a period, if it says so, as Docker Hub does.", "registry")
	mirrorLeft    = desc("mirror_pulls_remaining", "Pulls that are left of mirror_pulls_limit.", "registry")
	mirrorBytes   = desc("mirror_received_bytes_total", "Bytes that a pull-through cache has received from upstream.")
	mirrorUsed    = desc("mirror_used_bytes", "Bytes of all mirrored images, shared layers once, when this registry has last looked.")
	mirrorSpace   = desc("mirror_space_bytes", "The limit for mirrored images, mirror.space; absent without one.")
	mirrorDisk    = desc("mirror_manages_disk", "Whether the registry is only a cache, and its eviction keeps enough of the disk free: 1 or 0.")
	mirrorRemoved = desc("mirror_removed_total", "Mirrored images that this registry has removed for mirror.space, for keep, or because the disk was nearly full.")
)

// collector is a prometheus.Collector that calls the functions in Sources at each scrape, and
// exports their results as metrics.
type collector struct {
	s     Sources
	scans *atomic.Pointer[scanBacklog]
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range descs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	// Collect the problems first, because the checks for problems also update the values of other
	// metrics, such as the number of images that await a scan.
	if c.s.Problems != nil {
		collectProblems(ch, c.s.Problems())
	}
	collectScans(ch, c.scans.Load())
	if c.s.Health != nil {
		collectHealth(ch, c.s.Health())
	}
	if c.s.Cluster != nil {
		if s, known := c.s.Cluster(); known {
			collectCluster(ch, s)
		}
	}
	if c.s.Bucket != nil {
		collectBucket(ch, c.s.Bucket())
	}
	if c.s.Follow != nil {
		collectFollow(ch, c.s.Follow())
	}
	if c.s.Violations != nil {
		collectViolations(ch, c.s.Violations())
	}
	if c.s.Tasks != nil {
		collectTasks(ch, c.s.Tasks())
	}
	c.notifications(ch)
	if c.s.Nodes != nil {
		collectNodes(ch, c.s.Nodes())
	}
	if c.s.Missing != nil {
		ch <- gauge(missingGroups, float64(len(c.s.Missing())))
	}
	if c.s.Storage != nil {
		collectStorage(ch, c.s.Storage())
	}
	if c.s.Stores != nil {
		c.stores(ch)
	}
	if c.s.Garbage != nil {
		c.garbage(ch)
	}
	if c.s.Mirror != nil {
		s := c.s.Mirror()
		ch <- count(mirrorRequests, s.Hits, "hit")
		ch <- count(mirrorRequests, s.Misses, "miss")
		ch <- count(mirrorRequests, s.Stale, "stale")
		ch <- count(mirrorBytes, s.Bytes)
		for _, l := range s.Limits {
			ch <- gauge(mirrorLimit, float64(l.Total), l.Registry)
			ch <- gauge(mirrorLeft, float64(l.Remaining), l.Registry)
		}
	}
	if c.s.Cache != nil {
		s := c.s.Cache()
		ch <- gauge(mirrorUsed, float64(s.Bytes))
		if s.Space > 0 {
			ch <- gauge(mirrorSpace, float64(s.Space))
		}
		ch <- count(mirrorRemoved, uint64(s.Removed))
		ch <- gauge(mirrorDisk, truth(s.ManagesDisk))
	}
	if c.s.Checks != nil {
		for _, r := range c.s.Checks() {
			ch <- gauge(checkEnded, seconds(r.Ended), r.Command)
			ch <- gauge(checkTook, r.Took.Seconds(), r.Command)
			ch <- gauge(checkComplete, truth(r.Complete), r.Command)
			ch <- gauge(checkProblems, float64(r.Repaired), r.Command, "repaired")
			ch <- gauge(checkProblems, float64(r.Left), r.Command, "left")
		}
	}
}

func seconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

func groupName(g uint32) string { return strconv.FormatUint(uint64(g), 10) }

func collectHealth(ch chan<- prometheus.Metric, h Health) {
	ch <- gauge(readyDesc, truth(h.Ready))
	ch <- gauge(degradedDesc, truth(h.Degraded))
	for _, g := range h.Groups {
		ch <- gauge(groupUpDesc, truth(g.Up), groupName(g.Group))
		ch <- gauge(groupFull, truth(g.Full), groupName(g.Group))
		ch <- gauge(groupReadOnly, truth(g.ReadOnly), groupName(g.Group))
		ch <- gauge(groupBackfilling, truth(g.Backfilling), groupName(g.Group))
	}
}

func collectNodes(ch chan<- prometheus.Metric, nodes []elliptics.RemoteStatus) {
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

func collectStorage(ch chan<- prometheus.Metric, s store.Stats) {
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

func (c *collector) stores(ch chan<- prometheus.Metric) {
	for _, s := range c.s.Stores() {
		if !s.Open {
			continue
		}
		name := groupName(s.Group)
		ch <- gauge(diskSize, float64(s.DiskBytes), name)
		ch <- gauge(diskFree, float64(s.FreeBytes), name)
		ch <- gauge(storeBytes, float64(s.Bytes), name)
		ch <- gauge(storeLive, float64(s.LiveBytes), name)
		ch <- gauge(storeRecords, float64(s.Records), name)
		ch <- gauge(storeReadOnly, truth(s.ReadOnly != nil), name)
	}
}

func (c *collector) garbage(ch chan<- prometheus.Metric) {
	t := c.s.Garbage()
	ch <- count(reviewRuns, t.Runs-t.Failures, "success")
	ch <- count(reviewRuns, t.Failures, "failure")
	if !t.Completed.IsZero() {
		ch <- gauge(reviewSuccess, seconds(t.Completed))
	}
	if !t.Last.IsZero() {
		ch <- gauge(reviewEnded, seconds(t.Last))
		ch <- gauge(reviewFailed, truth(t.LastFailed))
		ch <- gauge(reviewTook, t.Took.Seconds())
	}
	ch <- gauge(reviewWaiting, float64(t.Waiting))
	for kind, n := range map[string]int{
		"membership": t.Total.Links, "blob": t.Total.Blobs, "manifest": t.Total.Manifests + t.Total.Erased, "upload": t.Total.Uploads,
	} {
		ch <- count(reviewRemoved, uint64(n), kind)
	}
	ch <- count(reviewBytes, uint64(t.Total.Bytes))
	ch <- gauge(trashWaiting, float64(t.InTrash))
	ch <- count(trashRemoved, t.Chunks)
	if !t.Measured.IsZero() {
		ch <- gauge(garbageBytes, float64(t.Garbage.Bytes), "waiting")
		ch <- gauge(garbageBytes, float64(t.Garbage.Trash), "trash")
	}
}
