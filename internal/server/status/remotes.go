package status

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// The checks in this file report remote servers whose failure causes no error, or only a late one.

func (m *Monitor) upstreamProblems(ctx context.Context) ([]problem.Problem, error) {
	switch h := m.registry; {
	case h.Proxy != nil:
		return h.Proxy.UpstreamProblems(ctx, m.Grace.Upstream), nil
	case h.Mirrors != nil:
		return h.Mirrors.UpstreamProblems(ctx, m.Grace.Upstream), nil
	}
	return nil, nil
}

func (m *Monitor) namespaceNotices(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Proxy == nil {
		return nil, nil
	}
	return m.registry.Proxy.NamespaceNotices(ctx)
}

func (m *Monitor) lossNotices(ctx context.Context) ([]problem.Problem, error) {
	switch h := m.registry; {
	case h.Proxy != nil:
		return h.Proxy.LossNotices(ctx)
	case h.Mirrors != nil:
		return h.Mirrors.LossNotices(ctx)
	}
	return nil, nil
}

func (m *Monitor) heldTagNotices(ctx context.Context) ([]problem.Problem, error) {
	switch h := m.registry; {
	case h.Proxy != nil:
		return h.Proxy.HeldNotices(ctx)
	case h.Mirrors != nil:
		return h.Mirrors.HeldNotices(ctx)
	}
	return nil, nil
}

func (m *Monitor) stalledSourceProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range m.registry.Followers {
		list = append(list, f.StallProblems(m.Grace.Source)...)
	}
	return list, nil
}

func (m *Monitor) missingObjectProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Backup == nil {
		return nil, nil
	}
	return m.registry.Backup.SpotCheck(ctx), nil
}

func (m *Monitor) stalledBucketProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Backup == nil || m.isStarting() {
		return nil, nil
	}
	return m.registry.Backup.StallProblems(ctx, m.Grace.Backup), nil
}

func (m *Monitor) webhookProblems(context.Context) ([]problem.Problem, error) {
	return m.registry.WebhookProblems(m.Grace.Webhook), nil
}
