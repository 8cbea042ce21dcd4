package status

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

func (m *Monitor) delayProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Mirrors == nil {
		return nil, nil
	}
	return m.registry.Mirrors.StorageProblems(ctx)
}

func (m *Monitor) delayedPullProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Mirrors == nil {
		return nil, nil
	}
	return m.registry.Mirrors.PullProblems(ctx)
}
