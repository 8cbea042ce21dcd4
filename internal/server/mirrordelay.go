package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

func (s *Server) delayProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.registries == nil {
		return nil, nil
	}
	return s.host.registries.StorageProblems(ctx)
}

func (s *Server) delayedPullProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.registries == nil {
		return nil, nil
	}
	return s.host.registries.PullProblems(ctx)
}
