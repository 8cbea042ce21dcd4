package search

import (
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

var scansStopped = problem.Define("scans-stopped", problem.Warning)

// abandonedScans limits how long the registry warns that vulnerability scans have stopped. If the
// last scan is older, the registry assumes that scanning was stopped on purpose.
//
// The limit does not apply if there are access rules or pull rules, because the operator then says
// in these rules whether scans are wanted.
const abandonedScans = 30 * 24 * time.Hour

// Problems reports that images are overdue for a scan, and that no scan has arrived within grace.
func (b Backlog) Problems(rules *policy.Rules, grace time.Duration) []problem.Problem {
	isAbandoned := rules.Access == nil && len(rules.Pull) == 0 && time.Since(b.LastAttempt) > abandonedScans
	if b.Overdue == 0 || time.Since(b.LastAttempt) < grace || isAbandoned {
		return nil
	}
	remedy := `Start the scanner with "scan URL --every 10s", or read its log.`
	if rules.Access != nil {
		remedy += " If the images need no scans, remove the permission scan for their repositories."
	}
	return []problem.Problem{scansStopped.New(fmt.Sprintf("No scan has arrived for %s. Images that wait: %d.", problem.Elapsed(b.LastAttempt), b.Due), remedy)}
}
