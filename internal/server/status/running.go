package status

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// runningProblems reports the problems of the list of running images, and the running images whose
// next pull would fail.
func (m *Monitor) runningProblems(ctx context.Context) ([]problem.Problem, error) {
	l, err := running.Read(ctx, m.registry.Images)
	if err != nil {
		return nil, err
	}
	list := l.Problems()
	if l.Damaged() || l.Empty() {
		return list, nil
	}
	var pushed, mirrored []running.Image
	for _, image := range l.All() {
		if m.registry.MirroredRepository(ctx, "", image.Repository) == "" {
			pushed = append(pushed, image)
		} else {
			mirrored = append(mirrored, image)
		}
	}
	missing, err := l.MissingProblems(ctx, pushed)
	if err != nil {
		return nil, err
	}
	unavailable, err := mirror.RunningProblems(ctx, m.cacheProber(), l, mirrored)
	if err != nil {
		return nil, err
	}
	refused, err := m.registry.PullRules.RunningProblems(ctx, slices.Concat(pushed, mirrored))
	return slices.Concat(list, missing, unavailable, refused), err
}
