package status

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
)

// sweepInterval is how often Start removes the failures that have ended.
const sweepInterval = 5 * time.Second

func (m *Monitor) failureProblems(ctx context.Context) ([]problem.Problem, error) {
	m.sweepFailures(ctx)
	return m.traffic.Failures.Problems(), nil
}

func (m *Monitor) sweepFailures(ctx context.Context) {
	isDegraded := func() bool { return m.ready.Condition(ctx).Status != ready.StatusOK }
	isExplained := func() bool { return m.explainsFailures(ctx) }
	m.traffic.Failures.Sweep(isDegraded, isExplained)
}

// hasOutage reports whether the status has a critical problem that makes requests fail.
func (m *Monitor) hasOutage(ctx context.Context) bool {
	c := m.ready.Condition(ctx)
	refusesWrites := slices.ContainsFunc(c.Groups, func(g ready.GroupState) bool { return g.State == ready.GroupFull || g.State == ready.GroupReadOnly })
	_, err := m.readPasswords()
	refusesWrites = refusesWrites || m.storage.Cluster == nil && m.registry.HasUnlinked()
	return c.Status == ready.StatusUnavailable || c.NoQuorum || refusesWrites || err != nil
}

// Start regularly updates the evidence of problems, even if nobody asks for the status, and sends
// the problems to webhooks. It first discards the errors of the startup.
func (m *Monitor) Start(ctx context.Context) (stop func()) {
	recordStop := m.recordStart(m.storage.OwnsDirectory)
	m.traffic.Failures.Logged.Clear()
	m.traffic.Failures.Warned.Clear()
	stopSweeps := loop.Start(ctx, func(ctx context.Context) {
		for range loop.Every(ctx, sweepInterval) {
			m.syncIntermediates(ctx)
			m.sweepFailures(ctx)
			m.traffic.SaveHabits(traffic.HabitsInterval)
		}
	})
	stopAlerts := loop.Start(ctx, m.sendAlerts)
	return func() {
		stopAlerts()
		stopSweeps()
		m.traffic.SaveHabits(0)
		recordStop()
	}
}

// SkipDirectChecksInTests leaves only the recent failures in the status.
func (m *Monitor) SkipDirectChecksInTests() {
	m.shared.Close()
	m.local.Close()
	m.shared = problem.NewMonitor()
	m.local = problem.NewMonitor(problem.Source{Name: "the recent failures", Check: m.failureProblems})
	m.explainsFailures = func(context.Context) bool { return false }
}
