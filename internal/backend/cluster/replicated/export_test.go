package replicated

import "context"

// SweepAll erases what remains of all removed records.
func (s *Store) SweepAll(ctx context.Context) error { return s.sweepOnce(ctx, 0, 0) }
