package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

func (m *monitor) delayProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.host.registries == nil {
		return nil, nil
	}
	return m.host.registries.StorageProblems(ctx)
}

func (m *monitor) delayedPullProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.host.registries == nil {
		return nil, nil
	}
	return m.host.registries.PullProblems(ctx)
}
