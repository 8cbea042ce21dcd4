package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

var (
	scansStopped = problem.Define("scans-stopped", problem.Warning)
	willRefuse   = problem.Define("pull-rule-will-refuse", problem.Warning)
)

// The checks in this file have to read the storage. To avoid a second read, they also update the
// related metrics from the data that they have read.

func (s *Server) tokenProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.authorizer == nil {
		return nil, nil
	}
	list, err := s.host.tokens.Expiring(ctx, metrics.MaxTokens)
	if err != nil {
		return nil, err
	}
	var expiries []metrics.Token
	for _, t := range list {
		expiries = append(expiries, metrics.Token{Owner: t.For.Name, ID: t.ID, Created: t.Created, Expires: t.Expires})
	}
	s.metrics.metrics.SetTokens(expiries)
	return tokens.ExpiringProblems(list), nil
}

// abandonedScans limits how long the registry warns that vulnerability scans have stopped. If the
// last scan is older, the registry assumes that scanning was stopped on purpose.
//
// The limit does not apply if there are access rules or pull rules, because the operator then says
// in these rules whether scans are wanted.
const abandonedScans = 30 * 24 * time.Hour

// scanProblems reports a problem if images await a vulnerability scan, but scan results have
// stopped arriving. If there are access rules, it ignores repositories for which no rule grants the
// scan permission. It reports nothing if no image has ever been scanned.
func (s *Server) scanProblems(ctx context.Context) ([]problem.Problem, error) {
	began, err := scans.New(s.host.store).Began(ctx)
	if err != nil || began.IsZero() {
		return nil, err
	}
	rules := s.host.store.Rules()
	hasScanner := func(repository string) bool {
		return rules.Access == nil || slices.ContainsFunc(rules.Access.Rules, func(r policy.AccessRule) bool {
			return len(r.Scan) > 0 && r.Repositories.Match(repository)
		})
	}
	backlog, err := s.search.Backlog(ctx, hasScanner, s.monitor.grace.scan)
	if err != nil {
		return nil, err
	}
	last := backlog.LastAttempt
	// LastAttempt is zero if all scanned images have since been deleted. Use the time of the
	// registry's first scan instead.
	if last.IsZero() {
		last = began
	}
	s.metrics.metrics.SetScans(backlog.Due, last)
	isAbandoned := rules.Access == nil && len(rules.Pull) == 0 && time.Since(last) > abandonedScans
	if backlog.Overdue == 0 || time.Since(last) < s.monitor.grace.scan || isAbandoned {
		return nil, nil
	}
	remedy := `Start the scanner with "scan URL --every 10s", or read its log.`
	if rules.Access != nil {
		remedy += " If the images need no scans, remove the permission scan for their repositories."
	}
	return []problem.Problem{scansStopped.New(fmt.Sprintf("No scan has arrived for %s. Images that wait: %d.", problem.Elapsed(last), backlog.Due), remedy)}, nil
}

// forecastProblems reports each pull rule that will soon refuse recently pulled images, or that
// would refuse them if it were enforced. It also updates the metrics of rule violations.
func (s *Server) forecastProblems(ctx context.Context) (list []problem.Problem, err error) {
	forecast, err := s.host.pullRules.Forecast(ctx)
	if err != nil {
		return nil, err
	}
	s.metrics.violations.Store(&forecast.Counts)
	for _, rule := range slices.Sorted(maps.Keys(forecast.Counts)) {
		if n := forecast.Counts[rule][pullrules.Upcoming] + forecast.Counts[rule][pullrules.Reported]; n > 0 {
			list = append(list, willRefuse.New(fmt.Sprintf("Recently pulled images that the pull rule %q will refuse within 14 days, or would if it were enforced: %d.", rule, n),
				"Sign or rebuild the images on the web page Refusals, or add exceptions."))
		}
	}
	return list, nil
}
