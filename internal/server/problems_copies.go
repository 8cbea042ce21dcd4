package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

// The checks in this file report problems of the backup and of repositories that are copied from
// other registries. They use the states that "bucket status" and "follow status" show.

func (s *Server) backupProblems(context.Context) (list []problem.Problem, _ error) {
	list = s.standingProblems()
	if s.host.backup == nil {
		return list, nil
	}
	return append(list, s.host.backup.Problems(s.monitor.started, s.monitor.isStarting())...), nil
}

func (s *Server) recoveryProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.backup == nil {
		return nil, nil
	}
	return s.host.backup.RecoveryProblems(ctx)
}

func (s *Server) droppedBackupProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.backup != nil {
		return nil, nil
	}
	return bucket.DroppedProblems(ctx, s.host.store)
}

func (s *Server) followProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range s.host.followStatus() {
		list = append(list, follow.Problems(f, s.monitor.isStarting())...)
	}
	return list, nil
}
