package groups

import (
	"context"
	"time"
)

// Request converts a write for the Elliptics client.
var Request = request

// SetTimeouts replaces logTimeout and disconnectTimeout. The store must be idle.
func (s *KV) SetTimeouts(log, disconnect time.Duration) {
	for _, p := range s.placements {
		p.logSession, p.disconnectTimeout = p.session.WithTimeout(log), disconnect
	}
}

// SetClock replaces the clock of the placements. The store must be idle.
func (s *KV) SetClock(now func() time.Time) {
	for _, p := range s.placements {
		p.now = now
	}
}

// RetryOnDisconnect sends a request as a read of an unbalanced group does.
func (s *KV) RetryOnDisconnect(ctx context.Context, group uint32, request func(nodes int) error) error {
	p := s.placements[group]
	return p.retryOnDisconnect(ctx, p.current.Load(), func(v *view) error { return request(len(v.backends)) })
}
