package server

import "github.com/elliptics-registry/elliptics-registry/internal/base/bulk"

// Scheduler returns the scheduler of bulk work.
func (s *Server) Scheduler() *bulk.Scheduler { return s.scheduler }
