package server

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// runningProblems reports the problems of the list of running images, and the running images whose
// next pull would fail.
func (m *monitor) runningProblems(ctx context.Context) ([]problem.Problem, error) {
	l, err := running.Read(ctx, m.host.store)
	if err != nil {
		return nil, err
	}
	list := l.Problems()
	if l.Damaged() || l.Empty() {
		return list, nil
	}
	var pushed, mirrored []running.Image
	for _, image := range l.All() {
		if m.host.mirroredRepository(ctx, "", image.Repository) == "" {
			pushed = append(pushed, image)
		} else {
			mirrored = append(mirrored, image)
		}
	}
	missing, err := l.MissingProblems(ctx, pushed)
	if err != nil {
		return nil, err
	}
	var cache mirror.Prober = m.host.registries
	if m.host.proxy != nil {
		cache = m.host.proxy
	}
	unavailable, err := mirror.RunningProblems(ctx, cache, l, mirrored)
	if err != nil {
		return nil, err
	}
	// Pull rules do not refuse mirrored images.
	refused, err := m.host.pullRules.RunningProblems(ctx, pushed)
	return slices.Concat(list, missing, unavailable, refused), err
}
