package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
)

// The checks in this file report remote servers whose failure causes no error, or only a late one.

func (s *Server) upstreamProblems(ctx context.Context) ([]problem.Problem, error) {
	switch h := s.host; {
	case h.proxy != nil:
		return h.proxy.UpstreamProblems(ctx, s.monitor.grace.upstream), nil
	case h.registries != nil:
		return h.registries.UpstreamProblems(ctx, s.monitor.grace.upstream), nil
	}
	return nil, nil
}

func (s *Server) stalledSourceProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range s.host.followers {
		list = append(list, f.StallProblems(s.monitor.grace.source)...)
	}
	return list, nil
}

func (s *Server) newBucketSpotCheck() func(context.Context) ([]problem.Problem, error) {
	var check bucket.SpotCheck
	return func(ctx context.Context) ([]problem.Problem, error) {
		if s.host.backup == nil {
			return nil, nil
		}
		return check.Problems(ctx, s.host.backup), nil
	}
}

func (s *Server) stalledBucketProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.backup == nil || s.monitor.isStarting() {
		return nil, nil
	}
	return s.host.backup.StallProblems(ctx, s.monitor.grace.backup), nil
}

func (s *Server) webhookProblems(context.Context) ([]problem.Problem, error) {
	if s.host.notifier == nil {
		return nil, nil
	}
	return s.host.notifier.Problems(s.monitor.grace.webhook), nil
}
