// Package metrics exports the registry's metrics in the Prometheus exposition format. It reads the
// counters of other packages at each scrape, and counts requests, pulls and pushes itself.
//
// Together with package storemetrics, it defines all names and labels, and thereby bounds the
// number of series.
package metrics
