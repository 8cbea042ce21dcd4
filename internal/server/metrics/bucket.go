package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
)

var (
	bucketLag = desc("bucket_lag_seconds",
		"Age of the time up to which the registry can be restored from its bucket, or the uptime before the first complete snapshot.")
	bucketState        = desc("bucket_state", "Whether the backup to the bucket is in a state: 1 or 0.", "state")
	bucketBytes        = desc("bucket_bytes", "Total size of the blobs in the bucket.")
	bucketPendingBytes = desc("bucket_pending_bytes", "Total size of the blobs that wait for their upload to the bucket.")
	bucketEvictedBlobs = desc("bucket_evicted_blobs", "Number of the blobs that are only in the bucket.")
	bucketEvictedBytes = desc("bucket_evicted_bytes", "Total size of the blobs that are only in the bucket.")
)

var processStart = time.Now()

func collectBucket(ch chan<- prometheus.Metric, s bucket.Status) {
	if s.Synced.IsZero() {
		s.Synced = processStart
	}
	ch <- gauge(bucketLag, max(0, time.Since(s.Synced).Seconds()))
	if s.Counted {
		ch <- gauge(bucketBytes, float64(s.Bytes))
		ch <- gauge(bucketPendingBytes, float64(s.PendingBytes))
	}
	ch <- gauge(bucketEvictedBlobs, float64(s.EvictedBlobs))
	ch <- gauge(bucketEvictedBytes, float64(s.EvictedBytes))
	for _, state := range bucket.States {
		ch <- gauge(bucketState, truth(s.State == state), string(state))
	}
}
