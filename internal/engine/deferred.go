package engine

import "context"

// Sync waits until all changes so far are acknowledged according to the SyncMode. With SyncAlways,
// it fails with ErrReadOnly if any sync has failed, and with ErrClosed after Close.
func (s *DB) Sync(ctx context.Context) error {
	if s.opt.Sync != SyncAlways {
		return nil
	}
	s.mu.Lock()
	last := s.newest
	closed := s.closed
	s.mu.Unlock()
	if closed {
		return ErrClosed
	}
	if last == nil {
		return s.failure()
	}
	s.syncUpTo(last.seq)
	select {
	case <-last.done:
		return s.failure()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Pending returns the newest change of a key, or nil if that change is durable. It does no I/O.
func (s *DB) Pending(key Key) *Commit {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.overlay[key]
}

// syncUpTo requests a sync of the changes up to a sequence number. Unlike requestSync, it causes no
// further sync for later changes.
func (s *DB) syncUpTo(seq uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if seq > max(s.awaited, s.durable) {
		s.awaited = seq
		s.wakeSyncer()
	}
}
