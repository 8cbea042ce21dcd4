package server

import "github.com/elliptics-registry/elliptics-registry/internal/base/bulk"

// Scheduler returns the scheduler of bulk work.
func (s *Server) Scheduler() *bulk.Scheduler { return s.scheduler }

// AwaitHandshake is the function that every TLS handshake of a client passes through.
var AwaitHandshake = awaitHandshake
