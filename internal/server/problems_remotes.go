package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
)

// The checks in this file report remote servers whose failure causes no error, or only a late one.

func (m *monitor) upstreamProblems(ctx context.Context) ([]problem.Problem, error) {
	switch h := m.host; {
	case h.proxy != nil:
		return h.proxy.UpstreamProblems(ctx, m.grace.upstream), nil
	case h.registries != nil:
		return h.registries.UpstreamProblems(ctx, m.grace.upstream), nil
	}
	return nil, nil
}

func (m *monitor) stalledSourceProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range m.host.followers {
		list = append(list, f.StallProblems(m.grace.source)...)
	}
	return list, nil
}

func (m *monitor) newBucketSpotCheck() func(context.Context) ([]problem.Problem, error) {
	var check bucket.SpotCheck
	return func(ctx context.Context) ([]problem.Problem, error) {
		if m.host.backup == nil {
			return nil, nil
		}
		return check.Problems(ctx, m.host.backup), nil
	}
}

func (m *monitor) stalledBucketProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.host.backup == nil || m.isStarting() {
		return nil, nil
	}
	return m.host.backup.StallProblems(ctx, m.grace.backup), nil
}

func (m *monitor) webhookProblems(context.Context) ([]problem.Problem, error) {
	if m.host.notifier == nil {
		return nil, nil
	}
	return m.host.notifier.Problems(m.grace.webhook), nil
}
