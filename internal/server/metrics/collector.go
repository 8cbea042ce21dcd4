package metrics

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/storemetrics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sendfile"
)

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
	storeBytes    = desc("store_size_bytes", "Size of the files of a group in the embedded node.", "group")
	storeLive     = desc("store_live_bytes", "Bytes of live data in the files of a group in the embedded node.", "group")
	storeRecords  = desc("store_records", "Records of a group in the embedded node.", "group")
	storeReadOnly = desc("store_read_only", "Whether a group in the embedded node is read-only: 1 or 0.", "group")

	sendfileBytes = desc("http_sendfile_bytes_total", "Bytes of response bodies that the kernel has sent from the page cache, without a copy.")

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
	storemetrics.Describe(ch)
	for _, d := range descs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	// Collect the problems first, because the checks for problems also update the values of other
	// metrics, such as the number of images that await a scan.
	if c.s.Problems != nil {
		storemetrics.CollectProblems(ch, c.s.Problems())
	}
	collectScans(ch, c.scans.Load())
	ch <- count(sendfileBytes, uint64(sendfile.BytesSent()))
	if c.s.Health != nil {
		storemetrics.CollectHealth(ch, c.s.Health())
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
		storemetrics.CollectTasks(ch, c.s.Tasks())
	}
	c.notifications(ch)
	if c.s.Nodes != nil {
		storemetrics.CollectNodes(ch, c.s.Nodes())
	}
	if c.s.Missing != nil {
		storemetrics.CollectMissing(ch, len(c.s.Missing()))
	}
	if c.s.Storage != nil {
		storemetrics.CollectStorage(ch, c.s.Storage())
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

func (c *collector) stores(ch chan<- prometheus.Metric) {
	for _, s := range c.s.Stores() {
		if !s.Open {
			continue
		}
		name := groupName(s.Group)
		storemetrics.CollectDisk(ch, storemetrics.Disk{Group: s.Group, Size: s.DiskBytes, Free: s.FreeBytes})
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
