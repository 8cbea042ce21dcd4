package replicated

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

const (
	// learnerTimeout applies to a cluster with a single voter. It is how long a chunk write waits
	// for the learners after that voter has stored the chunk.
	learnerTimeout = 2 * time.Second
	// quorumRecheck applies while a change of the voters is pending. It is how often a waiting
	// chunk write checks whether the set of members that must store the chunk has changed.
	quorumRecheck = 500 * time.Millisecond
)

// chunkWrite is the write of one chunk to all members.
type chunkWrite struct {
	store      *KV
	id         wire.ID
	attributes Attributes
	data       [][]byte
	borrowed   *borrowedBuffer // the chunk's data, lent to the transfers to other members
	users      atomic.Int32    // number of goroutines that read chunkWrite.data directly
	done       func()          // tells the writer that it may reuse the data; called when chunkWrite.users reaches 0
	results    chan writeResult
	returned   chan struct{} // closed when writeChunk returns

	// Only the writer's goroutine uses these fields.
	pending, stored []uint64 // IDs of the members whose write is pending, and of those that have stored the chunk
	errs            []error
}

// writeResult is the outcome of a chunk write on one member.
type writeResult struct {
	member uint64
	err    error
}

// writeChunk writes a chunk to all members, and returns when a quorum has stored it. It calls done
// when the caller may reuse data. If the local disk is slow or hangs, that call can come after
// writeChunk has returned.
func (s *KV) writeChunk(ctx context.Context, id wire.ID, a Attributes, data [][]byte, done func()) error {
	w := &chunkWrite{
		store: s, id: id, attributes: a, data: data, borrowed: borrow(data), done: done,
		results: make(chan writeResult), returned: make(chan struct{}),
	}
	defer w.use()()
	defer w.borrowed.end()
	defer close(w.returned)
	// At most maxSending chunks are in flight to one member, and further transfers wait in a queue.
	// When writeChunk returns, it cancels its transfers that are still waiting. Their recipients
	// backfill the chunk later.
	queued, stop := context.WithCancel(ctx)
	defer stop()
	for confirmed := false; ; {
		q, err := s.chunkQuorum(ctx)
		if err != nil {
			return err
		}
		if confirmed && q.reachedBy(w.stored) {
			return nil
		}
		for _, m := range q.members {
			if !slices.Contains(w.stored, m) && !slices.Contains(w.pending, m) && !w.start(queued, m) {
				return wire.ErrAgain
			}
		}
		if confirmed, err = w.await(ctx, q); err != nil {
			return err
		}
		// The voters may have changed without this member knowing, so reaching the quorum q is not
		// enough. Wait for a read barrier, and let the next iteration check against the current
		// quorum.
		//
		// A change that is announced after the barrier is harmless. The chunk is already stored by
		// then, so the future voters find it in their chunk comparison.
		if confirmed {
			if err := s.Member().ReadBarrierAsOf(ctx, time.Now()); err != nil {
				return statusOf(err)
			}
		}
	}
}

// use registers a goroutine as a reader of w.data. The goroutine must call release when it has
// finished reading. The last release calls w.done.
func (w *chunkWrite) use() (release func()) {
	w.users.Add(1)
	return sync.OnceFunc(func() {
		if w.users.Add(-1) == 0 {
			w.done()
		}
	})
}

// start begins the write on one member. It returns false if the store is closed.
func (w *chunkWrite) start(queued context.Context, member uint64) bool {
	s := w.store
	var write func(context.Context) error
	var release func()
	if member == s.id() {
		release = w.use()
		write = func(ctx context.Context) error { return s.putChunk(ctx, w.id, w.attributes, w.data, false, release) }
	} else {
		r := w.borrowed.open()
		release = func() { _ = r.Close() }
		write = func(ctx context.Context) error {
			return s.peers.SendChunk(ctx, member, w.id, w.attributes, r, w.borrowed.size)
		}
	}
	started := s.chunks.start(func() {
		err := s.withSlot(queued, member, write)
		release()
		if err != nil {
			s.miss(member)
		}
		select {
		case w.results <- writeResult{member, err}:
		case <-w.returned:
		}
		if err != nil {
			<-w.returned
			// Call s.miss again, now that writeChunk has returned. The backfill that the first call
			// triggered may have run too early, before any member had stored the chunk.
			s.miss(member)
		}
	})
	if !started {
		release()
		return false
	}
	w.pending = append(w.pending, member)
	return true
}

// withSlot calls write once fewer than maxSending chunks are on their way to the given member.
// Canceling queued ends the wait for a slot, but does not cancel a write that has begun.
func (s *KV) withSlot(queued context.Context, member uint64, write func(context.Context) error) error {
	slots := s.chunks.slots(member)
	if err := slots.Acquire(queued, 1); err != nil {
		return err
	}
	defer slots.Release(1)
	ctx, cancel := context.WithTimeout(s.ctx, chunkTimeout)
	defer cancel()
	return write(ctx)
}

// await waits until the quorum q has stored the chunk.
//
// While the voters are changing, await returns false and no error after quorumRecheck, and the
// caller must get a new quorum from chunkQuorum. The write could otherwise keep waiting for a
// failed future voter, although the leader has already withdrawn the change.
func (w *chunkWrite) await(ctx context.Context, q chunkQuorum) (reached bool, err error) {
	var recheck, learners <-chan time.Time
	if q.isChanging() {
		recheck = time.After(quorumRecheck)
	}
	for {
		reached = q.reachedBy(w.stored)
		switch {
		case reached && (len(w.pending) == 0 || !w.awaitsLearners(q)):
			return true, nil
		case reached && learners == nil:
			learners, recheck = time.After(learnerTimeout), nil
		case len(w.pending) == 0 && !isMajority(w.stored, q.voters):
			return false, fmt.Errorf("too few machines stored the chunk: %w", errors.Join(w.errs...))
		}
		select {
		case r := <-w.results:
			w.pending = slices.DeleteFunc(w.pending, func(m uint64) bool { return m == r.member })
			if r.err == nil {
				w.stored = append(w.stored, r.member)
			} else if len(w.errs) < len(q.members) {
				w.errs = append(w.errs, r.err)
			}
		case <-learners:
			return true, nil
		case <-recheck:
			return false, nil
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

// awaitsLearners reports whether the write also waits for the learners. It does so in a cluster
// with a single voter, because only the learners provide a second copy there. But if any learner
// seems to be unreachable (see KV.Missed), the write waits for none of them.
func (w *chunkWrite) awaitsLearners(q chunkQuorum) bool {
	return len(q.voters) == 1 && len(w.store.Missed()) == 0
}
