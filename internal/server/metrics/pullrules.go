package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

var pullRuleImages = desc("pull_rule_images", "Recently pulled images that violate a pull rule now, or will within 14 days.", "rule", "status")

func collectViolations(ch chan<- prometheus.Metric, byRule map[string]map[pullrules.Status]int) {
	for rule, counts := range byRule {
		for _, status := range pullrules.Statuses {
			ch <- gauge(pullRuleImages, float64(counts[status]), rule, string(status))
		}
	}
}
