// Package metrics exports metrics to Prometheus. It reads the counters of other
// packages at each scrape, and counts requests, pulls and pushes itself. It is
// the only package that uses the Prometheus client. It defines all names and
// labels, and so bounds the number of series.
package metrics
