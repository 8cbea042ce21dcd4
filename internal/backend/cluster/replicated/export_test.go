package replicated

import "context"

// SweepAll erases all tombstones.
func (s *KV) SweepAll(ctx context.Context) error { return s.sweepOnce(ctx, 0, 0) }
