package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// sweepInterval is how often watchFailures removes the failures that have ended.
const sweepInterval = 5 * time.Second

// hasOutage reports whether the status has a critical problem that makes requests fail.
func (s *Server) hasOutage(ctx context.Context) bool {
	c := s.ready.condition(ctx)
	refusesWrites := slices.ContainsFunc(c.Groups, func(g GroupState) bool { return g.State == groupFull || g.State == groupReadOnly })
	_, err := s.readPasswords()
	refusesWrites = refusesWrites || s.storage.Cluster == nil && s.unlinked.exist.Load()
	return c.Status == statusUnavailable || c.noQuorum || refusesWrites || err != nil
}

// watchFailures regularly updates the evidence of problems, even if nobody asks for the
// status. It first discards the errors of the startup.
func (s *Server) watchFailures(ctx context.Context) (stop func()) {
	s.failures.logged.Clear()
	s.failures.warned.Clear()
	ctx, cancel := context.WithCancel(ctx)
	var loop sync.WaitGroup
	loop.Go(func() {
		for sleep.For(ctx, sweepInterval) == nil {
			s.saveLosses(ctx)
			s.syncIntermediates(ctx)
			s.sweepFailures(ctx)
			s.former.renew()
			s.refusals.save(habitsInterval)
		}
	})
	return func() {
		cancel()
		loop.Wait()
		s.former.renew()
		s.refusals.save(0)
	}
}
