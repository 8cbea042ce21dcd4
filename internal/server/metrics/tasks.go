package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
)

var (
	queuedDesc = desc("notifications_queued", "Events that wait for delivery to an endpoint.", "endpoint")
	lostDesc   = desc("notifications_lost_total", "Events that an endpoint rejected, or that found its queue full.")
)

func (c *collector) notifications(ch chan<- prometheus.Metric) {
	var lost uint64 // The counter of lost events is exported even if no webhook is configured.
	if c.s.Lost != nil {
		lost = c.s.Lost()
	}
	ch <- count(lostDesc, lost)
	if c.s.Queued != nil {
		for endpoint, n := range c.s.Queued() {
			ch <- gauge(queuedDesc, float64(n), endpoint)
		}
	}
}
