package replicated

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	defaultFailFastAfter = 15 * time.Second

	// FailingDisk is the number of read errors at which the whole disk counts as failing. Fewer
	// errors are attributed to bad sectors.
	FailingDisk = 100

	// maxReceiving is the maximum number of incoming chunks in memory. A chunk has up to 4 MiB.
	maxReceiving = 4 * maxSending
)

var (
	errStalled       = errors.New("the disk does not answer")
	errTooManyChunks = errors.New("too many chunks are being received at the same time")
)

// readErrors counts the read errors of a disk. It remembers up to FailingDisk unreadable records,
// and does not count further errors for such a record until the record is replaced. For a record
// that it has no room to remember, it counts every failed read.
type readErrors struct {
	mu      sync.Mutex
	count   uint64
	records map[wire.ID]bool // IDs of the unreadable records that were already counted; holds at most FailingDisk IDs
}

func (e *readErrors) add(id wire.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.records[id] {
		return
	}
	e.count++
	if e.records == nil {
		e.records = map[wire.ID]bool{}
	}
	if len(e.records) < FailingDisk {
		e.records[id] = true
	}
}

func (e *readErrors) replaced(id wire.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.records, id)
}

// Failure returns the reason why this member cannot store changes, or nil if it can.
func (s *KV) Failure() error {
	if err := s.Member().Err(); err != nil {
		return err
	}
	if !s.hangs() {
		return nil
	}
	return errStalled
}

// hangs reports whether the Raft member, or the read that KV.probe has started, has been waiting
// for the disk for at least Config.FailFastAfter.
func (s *KV) hangs() bool {
	began := s.probing.Load()
	return s.Member().Stalled() >= s.failFastAfter || began != nil && time.Since(*began) >= s.failFastAfter
}

// probe repeats a read that has timed out, this time without a deadline. That distinguishes a slow
// disk from a hung disk. One probe runs at a time.
func (s *KV) probe(id wire.ID) {
	if s.probing.CompareAndSwap(nil, new(time.Now())) {
		s.chunks.start(func() {
			defer s.probing.Store(nil)
			_, _ = s.records.Get(s.ctx, id, true)
		})
	}
}

// ReadErrors returns the number of disk read errors since the process started. Repeated errors for
// the same record normally count as one (see readErrors).
func (s *KV) ReadErrors() uint64 {
	s.readErrors.mu.Lock()
	defer s.readErrors.mu.Unlock()
	return s.readErrors.count
}

// unreadable reports whether a local read has found corrupt data or has failed with an I/O error.
// In both cases, another member's copy can replace the local one. An I/O error may be temporary, so
// callers must not take it to mean that the data is lost.
func unreadable(err error) bool { return kv.IsDamage(err) || errors.Is(err, wire.ErrIO) }

// recordRead updates the disk's health from the result of a local read, and reports whether the
// record is unreadable.
func (s *KV) recordRead(id wire.ID, err error) bool {
	switch {
	case errors.Is(err, wire.ErrIO):
		s.readErrors.add(id)
	case errors.Is(err, wire.ErrTimeout):
		s.probe(id)
	case kv.IsDamage(err): // The node's replies have the same status for a bad sector.
		if _, cause := s.records.Get(s.ctx, id, true); errors.Is(cause, wire.ErrIO) {
			s.readErrors.add(id)
		}
	}
	return unreadable(err)
}

// checkAvailable returns an error if a request would wait in vain for the disk, or for a leader.
// Clients and proxies can then try another member immediately.
func (s *KV) checkAvailable() error {
	if err := s.stalled(); err != nil {
		return err
	}
	if m := s.Member(); m.Leaderless() >= s.failFastAfter && m.Err() == nil {
		return s.explain(fmt.Errorf("%w: %w", wire.ErrNoRoute, kv.ErrNoQuorum))
	}
	return nil
}

// stalled returns an error if the disk hangs. Further requests would then only pile up in memory.
func (s *KV) stalled() error {
	if s.hangs() {
		return fmt.Errorf("%w: %w", wire.ErrTimeout, errStalled)
	}
	return nil
}

// Admit waits until there is memory for an incoming chunk. Call it before receiving the chunk, and
// call the returned function after StoreChunk.
func (s *KV) Admit(ctx context.Context) (release func(), err error) {
	if err := s.stalled(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.failFastAfter)
	defer cancel()
	if err := s.chunks.receiving.Acquire(ctx, 1); err != nil {
		return nil, fmt.Errorf("%w: %w", wire.ErrTimeout, errTooManyChunks)
	}
	return func() { s.chunks.receiving.Release(1) }, nil
}
