package groups

import "time"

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
