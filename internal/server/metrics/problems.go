package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	problemsDesc = desc("problems", "Problems of the whole registry, as the command status lists them.", "code", "severity")
	scansDueDesc = desc("scans_due", "Images that await a vulnerability scan.")
	lastScanDesc = desc("scan_last_timestamp_seconds", "Time at which the last result or failure of a scan was stored.")
)

func collectProblems(ch chan<- prometheus.Metric, problems []problem.Problem) {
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

// scanBacklog holds the number of images that await a vulnerability scan, and the time of the last
// scan.
type scanBacklog struct {
	due  int
	last time.Time
}

// SetScans sets the number of images that await a scan, and the time of the last scan.
func (m *Metrics) SetScans(due int, last time.Time) { m.scans.Store(&scanBacklog{due, last}) }

func collectScans(ch chan<- prometheus.Metric, b *scanBacklog) {
	if b != nil {
		ch <- gauge(scansDueDesc, float64(b.due))
		ch <- gauge(lastScanDesc, seconds(b.last))
	}
}
