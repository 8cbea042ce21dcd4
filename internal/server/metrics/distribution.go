package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// distribution exports request metrics under the names that CNCF Distribution uses, so that
// existing dashboards and alerts keep working.
type distribution struct {
	requests       *prometheus.CounterVec
	duration       *prometheus.HistogramVec
	received, sent *prometheus.HistogramVec
	inFlight       *prometheus.GaugeVec
}

// handlers maps routes to the names that Distribution uses for them.
var handlers = map[string]string{
	"base": "base", "catalog": "catalog", "tags": "tags", "manifest": "manifest", "blob": "blob",
	"uploads": "blob_upload", "upload": "blob_upload_chunk",
}

func newDistribution() *distribution {
	histogram := func(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{Namespace: "registry", Subsystem: "http", Name: name, Help: help, Buckets: buckets}, labels)
	}
	sizes := prometheus.ExponentialBuckets(1<<10, 2, 22) // from 1 KiB to 2 GiB
	return &distribution{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "registry", Subsystem: "http", Name: "requests_total", Help: "Completed requests.",
		}, []string{"handler", "code", "method"}),
		duration: histogram("request_duration_seconds", "Duration of requests.",
			[]float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 25, 60}, "handler", "method"),
		received: histogram("request_size_bytes", "Bytes of request bodies that were read.", sizes, "handler"),
		sent:     histogram("response_size_bytes", "Bytes of response bodies that were written.", sizes, "handler"),
		inFlight: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Namespace: "registry", Subsystem: "http", Name: "in_flight_requests", Help: "Requests in flight.",
		}, []string{"handler"}),
	}
}

func (d *distribution) collectors() []prometheus.Collector {
	return []prometheus.Collector{d.requests, d.duration, d.received, d.sent, d.inFlight}
}

func (d *distribution) begin(route string) {
	if handler := handlers[route]; handler != "" {
		d.inFlight.WithLabelValues(handler).Inc()
	}
}

func (d *distribution) newRecorder(kind requestKind) func(Request) {
	handler := handlers[kind.route]
	if handler == "" {
		return func(Request) {}
	}
	method := strings.ToLower(kind.method)
	inFlight := d.inFlight.WithLabelValues(handler)
	requests := d.requests.WithLabelValues(handler, code(kind.status), method)
	duration := d.duration.WithLabelValues(handler, method)
	received := d.received.WithLabelValues(handler)
	sent := d.sent.WithLabelValues(handler)
	return func(r Request) {
		inFlight.Dec()
		requests.Inc()
		duration.Observe(r.Took.Seconds())
		received.Observe(float64(r.In))
		sent.Observe(float64(r.Out))
	}
}
