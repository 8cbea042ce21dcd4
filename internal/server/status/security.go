package status

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
)

// The checks in this file have to read the storage. To avoid a second read, they also update the
// related metrics from the data that they have read.

func (m *Monitor) tokenProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Authorizer == nil {
		return nil, nil
	}
	list, err := m.registry.Tokens.Expiring(ctx, metrics.MaxTokens)
	if err != nil {
		return nil, err
	}
	var expiries []metrics.Token
	for _, t := range list {
		expiries = append(expiries, metrics.Token{Owner: t.For.Name, ID: t.ID, Created: t.Created, Expires: t.Expires})
	}
	m.Metrics.metrics.SetTokens(expiries)
	return tokens.ExpiringProblems(list), nil
}

// scanProblems reports a problem if images await a vulnerability scan, but scan results have
// stopped arriving. If there are access rules, it ignores repositories for which no rule grants the
// scan permission. It reports nothing if no image has ever been scanned.
func (m *Monitor) scanProblems(ctx context.Context) ([]problem.Problem, error) {
	began, err := scans.New(m.registry.Images).Began(ctx)
	if err != nil {
		return nil, err
	}
	if began.IsZero() {
		return nil, nil
	}
	rules := m.registry.Images.Rules()
	hasScanner := func(repository string) bool {
		return rules.Access == nil || slices.ContainsFunc(rules.Access.Rules, func(r policy.AccessRule) bool {
			return len(r.Scan) > 0 && r.Repositories.Match(repository)
		})
	}
	backlog, err := m.registry.Search.Backlog(ctx, hasScanner, m.Grace.Scan)
	if err != nil {
		return nil, err
	}
	// LastAttempt is zero if all scanned images have since been deleted. Use the time of the
	// registry's first scan instead.
	if backlog.LastAttempt.IsZero() {
		backlog.LastAttempt = began
	}
	m.Metrics.metrics.SetScans(backlog.Due, backlog.LastAttempt)
	return backlog.Problems(rules, m.Grace.Scan), nil
}

func (m *Monitor) unscannedProblems(ctx context.Context) ([]problem.Problem, error) {
	return m.registry.PullRules.UnscannedProblems(ctx, m.Grace.Scan)
}

func (m *Monitor) forecastProblems(ctx context.Context) ([]problem.Problem, error) {
	forecast, err := m.registry.PullRules.Forecast(ctx)
	if err != nil {
		return nil, err
	}
	m.Metrics.violations.Store(&forecast.Counts)
	return forecast.Problems(), nil
}

func (m *Monitor) stuckPullProblems(ctx context.Context) ([]problem.Problem, error) {
	return m.registry.PullRules.StuckPullProblems(ctx, m.Grace.Verdict)
}
