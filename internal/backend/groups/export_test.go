package groups

import "time"

// SetTimeouts replaces logTimeout and disconnectTimeout. The store must be idle.
func (s *KV) SetTimeouts(log, disconnect time.Duration) {
	for _, p := range s.placements {
		p.logSession, p.disconnectTimeout = p.session.WithTimeout(log), disconnect
	}
}
