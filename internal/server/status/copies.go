package status

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

// The checks in this file report problems of the backup and of repositories that are copied from
// other registries. They use the states that "bucket status" and "follow status" show.

func (m *Monitor) backupProblems(context.Context) (list []problem.Problem, _ error) {
	list = m.registry.StandingProblems()
	if m.registry.Backup == nil {
		return list, nil
	}
	return append(list, m.registry.Backup.Problems(m.started, m.isStarting())...), nil
}

func (m *Monitor) recoveryProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Backup == nil {
		return nil, nil
	}
	return m.registry.Backup.RecoveryProblems(ctx)
}

func (m *Monitor) droppedBackupProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Backup != nil {
		return nil, nil
	}
	return bucket.DroppedProblems(ctx, m.registry.Images)
}

func (m *Monitor) followProblems(context.Context) (list []problem.Problem, _ error) {
	for _, f := range m.registry.FollowStatus() {
		list = append(list, follow.Problems(f, m.isStarting())...)
	}
	return list, nil
}
