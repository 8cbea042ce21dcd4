package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

var (
	followLag         = desc("follow_lag_seconds", "Time since the start of the last pass that copied everything from a source.", "source")
	followInterval    = desc("follow_interval_seconds", "Polling interval of a source.", "source")
	followTags        = desc("follow_tags", "Local tags that follow a source.", "source")
	followHeld        = desc("follow_held_changes", "Moved or deleted tags of a source that wait for confirmation.", "source")
	followPaused      = desc("follow_paused_tags", "Tags that do not follow their source because they were changed locally.", "source")
	followProblems    = desc("follow_problems", "Repositories of a source that have failed, vanished, or conflict with local ones.", "source")
	followDifferences = desc("follow_differences", "Differences from a source that nobody has acknowledged, as in follow status.", "source")
	followBytes       = desc("follow_received_bytes_total", "Bytes that the following process has received from a source.", "source")
	followSavedBytes  = desc("follow_saved_bytes_total", "Bytes that the following process did not have to receive because of deltas.", "source")
)

func collectFollow(ch chan<- prometheus.Metric, sources []follow.Status) {
	for _, s := range sources {
		ch <- gauge(followLag, s.Lag, s.Name)
		ch <- gauge(followInterval, s.Interval, s.Name)
		ch <- gauge(followTags, float64(s.Tags), s.Name)
		ch <- gauge(followHeld, float64(s.Held), s.Name)
		ch <- gauge(followPaused, float64(s.Paused), s.Name)
		ch <- gauge(followProblems, float64(s.Problems), s.Name)
		ch <- gauge(followDifferences, float64(s.Differences()), s.Name)
		ch <- count(followBytes, uint64(s.Bytes), s.Name)
		ch <- count(followSavedBytes, uint64(s.SavedBytes), s.Name)
	}
}
