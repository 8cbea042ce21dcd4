package groups

import "context"

// Idle implements kv.IdleReporter. Only an embedded node knows whether its registry is serving
// requests. Nodes of earlier releases do not report that, and therefore count as busy.
func (s *KV) Idle(ctx context.Context) bool {
	if !s.embedded {
		return false
	}
	remotes := s.client.Remotes()
	if len(remotes) != 1 {
		return false
	}
	var stats struct {
		Idle bool `json:"registry_idle"`
	}
	return s.client.Monitor(ctx, remotes[0].Address, 0, &stats) == nil && stats.Idle
}
