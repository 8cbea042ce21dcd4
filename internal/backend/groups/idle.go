package groups

import "context"

// Idle implements kv.IdleReporter. It asks the embedded node whether the registry that contains the
// node is idle. External nodes cannot know that, so the result is false for them.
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
