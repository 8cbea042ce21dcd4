package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// sweepInterval is how often watchFailures removes the failures that have ended.
const sweepInterval = 5 * time.Second

func (m *monitor) failureProblems(ctx context.Context) ([]problem.Problem, error) {
	m.sweepFailures(ctx)
	return m.traffic.failures.failureProblems(), nil
}

func (m *monitor) sweepFailures(ctx context.Context) {
	isDegraded := func() bool { return m.ready.condition(ctx).Status != statusOK }
	isExplained := func() bool { return m.explainsFailures(ctx) }
	m.traffic.failures.sweepFailures(isDegraded, isExplained)
}

// hasOutage reports whether the status has a critical problem that makes requests fail.
func (m *monitor) hasOutage(ctx context.Context) bool {
	c := m.ready.condition(ctx)
	refusesWrites := slices.ContainsFunc(c.Groups, func(g GroupState) bool { return g.State == groupFull || g.State == groupReadOnly })
	_, err := m.readPasswords()
	refusesWrites = refusesWrites || m.storage.Cluster == nil && m.host.hasUnlinked()
	return c.Status == statusUnavailable || c.noQuorum || refusesWrites || err != nil
}

// watchFailures regularly updates the evidence of problems, even if nobody asks for the
// status. It first discards the errors of the startup.
func (m *monitor) watchFailures(ctx context.Context) (stop func()) {
	m.traffic.failures.logged.Clear()
	m.traffic.failures.warned.Clear()
	ctx, cancel := context.WithCancel(ctx)
	var loop sync.WaitGroup
	loop.Go(func() {
		for sleep.For(ctx, sweepInterval) == nil {
			m.saveLosses(ctx)
			m.syncIntermediates(ctx)
			m.sweepFailures(ctx)
			m.traffic.saveHabits(habitsInterval)
		}
	})
	return func() {
		cancel()
		loop.Wait()
		m.traffic.saveHabits(0)
	}
}

// SkipDirectChecksInTests leaves only the recent failures in the status.
func (m *monitor) SkipDirectChecksInTests() {
	m.shared.Close()
	m.local.Close()
	m.shared = problem.NewMonitor()
	m.local = problem.NewMonitor(problem.Source{Name: "the recent failures", Check: m.failureProblems})
	m.explainsFailures = func(context.Context) bool { return false }
}
