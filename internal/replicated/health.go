package replicated

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

const (
	defaultPatience = 15 * time.Second

	// FailingDisk is the number of read errors from which a disk counts as failing, not as having a few bad
	// sectors.
	FailingDisk = 100

	// maxReceiving bounds the chunks of other machines that are in memory, of up to 4 MiB each.
	maxReceiving = 4 * maxSending
)

var errStalled = errors.New("the disk does not answer")

// Failure returns why this machine cannot store changes, or nil.
func (s *Store) Failure() error {
	if err := s.Member().Err(); err != nil || !s.hangs() {
		return err
	}
	return errStalled
}

// hangs reports whether the disk has kept the member, or a probe, waiting for too long.
func (s *Store) hangs() bool {
	began := s.probing.Load()
	return s.Member().Stalled() >= s.patience || began != nil && time.Since(*began) >= s.patience
}

// probe repeats a read that has timed out, without a deadline, to tell a slow disk from one that hangs.
// One probe runs at a time.
func (s *Store) probe(id wire.ID) {
	if s.probing.CompareAndSwap(nil, new(time.Now())) {
		s.content.start(func() {
			defer s.probing.Store(nil)
			_, _ = s.records.Get(s.life, id, true)
		})
	}
}

// ReadErrors returns how many reads the disk has failed since the start.
func (s *Store) ReadErrors() uint64 { return s.readErrors.Load() }

// unreadable reports whether a local read has failed in a way that another machine's copy can fix. Unlike
// damage, a disk error may be temporary, so it never counts as a loss.
func unreadable(err error) bool { return replica.IsDamage(err) || errors.Is(err, wire.ErrIO) }

// noteRead notes what the result of a local read says about the disk, and reports whether the record is unreadable.
func (s *Store) noteRead(id wire.ID, err error) bool {
	switch {
	case errors.Is(err, wire.ErrIO):
		s.readErrors.Add(1)
	case errors.Is(err, wire.ErrTimeout):
		s.probe(id)
	}
	return unreadable(err)
}

// leaderless returns an error if waiting for a leader is hopeless. Clients and proxies can then try another
// machine immediately.
func (s *Store) leaderless() error {
	if s.Member().Leaderless() >= s.patience && !s.hangs() {
		return fmt.Errorf("%w: %w", wire.ErrNoRoute, replica.ErrNoMajority)
	}
	return nil
}

// stalled returns an error if more work for the disk would only pile up in memory.
func (s *Store) stalled() error {
	if s.hangs() {
		return fmt.Errorf("%w: %w", wire.ErrTimeout, errStalled)
	}
	return nil
}

// Admit waits for room for a chunk of another machine. Call it before receiving the chunk, and call release
// after Take.
func (s *Store) Admit(ctx context.Context) (release func(), err error) {
	if err := s.stalled(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	if err := s.content.receiving.Acquire(ctx, 1); err != nil {
		return nil, fmt.Errorf("%w: %w", wire.ErrTimeout, errStalled)
	}
	return func() { s.content.receiving.Release(1) }, nil
}
