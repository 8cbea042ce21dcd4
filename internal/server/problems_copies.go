package server

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

// The checks in this file report problems of the backup and of repositories that are copied from
// other registries. They use the states that "bucket status" and "follow status" show.

func (m *monitor) backupProblems(context.Context) (list []problem.Problem, _ error) {
	list = m.host.standingProblems()
	if m.host.backup == nil {
		return list, nil
	}
	return append(list, m.host.backup.Problems(m.started, m.isStarting())...), nil
}

func (m *monitor) recoveryProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.host.backup == nil {
		return nil, nil
	}
	return m.host.backup.RecoveryProblems(ctx)
}

func (m *monitor) droppedBackupProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.host.backup != nil {
		return nil, nil
	}
	return bucket.DroppedProblems(ctx, m.host.store)
}

func (m *monitor) followProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range m.host.followStatus() {
		list = append(list, follow.Problems(f, m.isStarting())...)
	}
	return list, nil
}
