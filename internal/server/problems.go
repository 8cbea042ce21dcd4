package server

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// problemSources lists everything that can be wrong with this registry. A feature adds one line.
func (s *Server) problemSources() []problem.Source {
	return []problem.Source{
		{Name: "the configuration", Check: s.reloadProblems},
		{Name: "the recovery", Check: s.recoveryProblems, Shared: true, Interval: 5 * time.Second},
		{Name: "the certificate", Check: s.certificateProblems},
		{Name: "the scan results", Check: s.unscannedProblems, Shared: true, Interval: time.Minute},
	}
}

const (
	// statusTimeout limits how long a request for the status waits for the checks.
	statusTimeout = 12 * time.Second
	// recentTimeout limits how long a page or a scrape waits for outdated checks.
	recentTimeout = 250 * time.Millisecond
)

// monitor computes the status of the registry.
type monitor struct {
	version       string
	local, shared *problem.Monitor // see problem.Source.Shared
}

func (s *Server) newMonitor() *monitor {
	var local, shared []problem.Source
	for _, source := range s.problemSources() {
		if source.Shared {
			shared = append(shared, source)
		} else {
			local = append(local, source)
		}
	}
	return &monitor{version: s.version, local: problem.NewMonitor(local...), shared: problem.NewMonitor(shared...)}
}

// check runs all checks.
func (m *monitor) check(ctx context.Context) problem.Status {
	return m.report(ctx, statusTimeout, (*problem.Monitor).Check)
}

// recent returns the status from recent results of the checks.
func (m *monitor) recent(ctx context.Context) problem.Status {
	return m.report(ctx, recentTimeout, (*problem.Monitor).Recent)
}

func (m *monitor) report(ctx context.Context, timeout time.Duration, list func(*problem.Monitor, context.Context) []problem.Problem) problem.Status {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	shared := make(chan []problem.Problem)
	go func() { shared <- list(m.shared, ctx) }()
	local := list(m.local, ctx)
	return problem.NewStatus(slices.Concat(local, <-shared), []problem.Machine{{Version: m.version}})
}

func (m *monitor) close() {
	m.shared.Close()
	m.local.Close()
}
