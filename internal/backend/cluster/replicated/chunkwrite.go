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
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// copyPatience is how long a write waits for a machine without a vote.
const copyPatience = 2 * time.Second

// spread is the write of a chunk on all machines.
type spread struct {
	store      *Store
	status     *consensus.Status
	id         wire.ID
	attributes Attributes
	data       [][]byte
	lent       *loan        // of data, to the other machines
	users      atomic.Int32 // of data
	done       func()       // called when users drops to zero
	results    chan written
	over       chan struct{} // closed when the writer waits no longer
}

// written is the result of a machine.
type written struct {
	member uint64
	err    error
}

// writeContent writes data on all machines. It returns when a majority has it. The data must not change
// until done is called, which may be later: the disk of this machine may never answer.
func (s *Store) writeContent(ctx context.Context, id wire.ID, a Attributes, data [][]byte, done func()) error {
	w := &spread{store: s, status: s.Member().Status(), id: id, attributes: a, data: data, lent: newLoan(data), done: done, over: make(chan struct{})}
	defer w.use()()
	defer w.lent.end()
	defer close(w.over)
	if len(w.status.Voters) == 0 {
		return fmt.Errorf("%w: this machine does not know the others yet", wire.ErrNoRoute)
	}
	members := slices.Concat(w.status.Voters, w.status.Learners)
	w.results = make(chan written, len(members))
	waiting, stop := context.WithCancel(ctx) // a machine without a free slot by then fetches the chunk later
	defer stop()
	for _, m := range members {
		if !w.start(waiting, m) {
			return wire.ErrAgain
		}
	}
	return w.await(ctx)
}

// use delays done until release is called.
func (w *spread) use() (release func()) {
	w.users.Add(1)
	return sync.OnceFunc(func() {
		if w.users.Add(-1) == 0 {
			w.done()
		}
	})
}

// start begins the write on one machine, or returns false if the store is closed.
func (w *spread) start(waiting context.Context, member uint64) bool {
	s := w.store
	var write func(context.Context) error
	var release func()
	if member == s.id {
		release = w.use()
		write = func(ctx context.Context) error { return s.keep(ctx, w.id, w.attributes, w.data, false, release) }
	} else {
		r := w.lent.open()
		release = func() { _ = r.Close() }
		write = func(ctx context.Context) error { return s.peers.Give(ctx, member, w.id, w.attributes, r, w.lent.size) }
	}
	started := s.content.start(func() {
		err := s.inTurn(waiting, member, write)
		release()
		if err == nil {
			w.results <- written{member, nil}
			return
		}
		s.miss(member)
		w.results <- written{member, err}
		<-w.over
		s.miss(member) // it may have looked for the chunk before the others had it
	})
	if !started {
		release()
	}
	return started
}

// inTurn calls write once there is room for another chunk for a machine. Waiting ends the wait for room, not
// the write.
func (s *Store) inTurn(waiting context.Context, member uint64, write func(context.Context) error) error {
	slots := s.content.slots(member)
	if err := slots.Acquire(waiting, 1); err != nil {
		return err
	}
	defer slots.Release(1)
	ctx, cancel := context.WithTimeout(s.life, contentTimeout)
	defer cancel()
	return write(ctx)
}

// await waits until a majority has the chunk.
func (w *spread) await(ctx context.Context) error {
	need := len(w.status.Voters)/2 + 1
	var errs []error
	var patience <-chan time.Time // for copies
	for range cap(w.results) {
		select {
		case <-patience:
			return nil
		case r := <-w.results:
			switch {
			case r.err != nil:
				errs = append(errs, r.err)
			case slices.Contains(w.status.Voters, r.member):
				need--
			}
			if need <= 0 && !w.awaitsCopies() {
				return nil
			}
			if need <= 0 && patience == nil {
				patience = time.After(copyPatience)
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if need <= 0 {
		return nil
	}
	return fmt.Errorf("too few machines took the content: %w", errors.Join(errs...))
}

// awaitsCopies reports whether the write waits for machines without a vote, too: if there is only one
// vote, and the others keep up.
func (w *spread) awaitsCopies() bool {
	return len(w.status.Voters) == 1 && len(w.status.Learners) > 0 && len(w.store.Missed()) == 0
}
