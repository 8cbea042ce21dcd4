package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	scansDueDesc = desc("scans_due", "Images that await a vulnerability scan.")
	lastScanDesc = desc("scan_last_timestamp_seconds", "Time at which the last result or failure of a scan was stored.")
)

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
