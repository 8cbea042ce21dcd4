package node

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// maxIterators limits the number of iterators of a backend. maxExternalIterators limits the number
// of iterators of one external connection.
const (
	maxIterators         = 2048
	maxExternalIterators = 8
)

// iterators contains the running iterators of a backend.
type iterators struct {
	stopping <-chan struct{} // closed when the node stops

	mu     sync.Mutex
	byID   map[uint64]*iterator
	closed bool // set by the method close, and cleared when the backend is opened again
}

// iterator is a running ITERATOR or READ_RANGE request. Other requests can pause, continue, or
// cancel it.
type iterator struct {
	number uint64
	owner  *iterators
	conn   *conn
	ctx    context.Context // ends when the connection closes or the iterator is canceled
	cancel context.CancelCauseFunc

	mu     sync.Mutex
	resume chan struct{} // closed to resume the iterator; nil while it is not paused
}

// begin starts an iterator with the lowest free number. It returns nil if too many iterators are
// running, or if the backend is closing.
func (s *iterators) begin(c *conn) *iterator {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || len(s.byID) >= maxIterators {
		return nil
	}
	own := 0
	for _, it := range s.byID {
		if it.conn == c {
			own++
		}
	}
	if c.external && own >= maxExternalIterators {
		return nil
	}
	if s.byID == nil {
		s.byID = make(map[uint64]*iterator)
	}
	it := &iterator{owner: s, conn: c}
	for s.byID[it.number] != nil {
		it.number++
	}
	it.ctx, it.cancel = context.WithCancelCause(c.reading)
	s.byID[it.number] = it
	return it
}

// end unregisters the iterator and frees its number.
func (it *iterator) end() {
	it.owner.mu.Lock()
	delete(it.owner.byID, it.number)
	it.owner.mu.Unlock()
	it.cancel(nil)
}

// act pauses, continues or cancels a running iterator.
func (s *iterators) act(number uint64, action wire.IteratorAction) wire.Status {
	s.mu.Lock()
	it := s.byID[number]
	s.mu.Unlock()
	if it == nil {
		return wire.ErrNotFound
	}
	it.mu.Lock()
	defer it.mu.Unlock()
	switch action {
	case wire.IteratorPause:
		if it.resume == nil {
			it.resume = make(chan struct{})
		}
	case wire.IteratorContinue:
		if it.resume != nil {
			close(it.resume)
			it.resume = nil
		}
	case wire.IteratorCancel:
		it.cancel(wire.ErrExec)
	default:
		return wire.ErrInvalid
	}
	return wire.OK
}

func (s *iterators) open() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = false
}

// close cancels all iterators and prevents new ones.
func (s *iterators) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, it := range s.byID {
		it.cancel(wire.ErrAgain)
	}
}

// paused reports whether the iterator has to wait.
func (it *iterator) paused() bool {
	it.mu.Lock()
	defer it.mu.Unlock()
	return it.resume != nil
}

// wait waits while the iterator is paused. It returns an error if it was canceled.
func (it *iterator) wait() error {
	for {
		it.mu.Lock()
		resume := it.resume
		it.mu.Unlock()
		if resume == nil {
			return context.Cause(it.ctx)
		}
		select {
		case <-resume:
		case <-it.ctx.Done():
			return context.Cause(it.ctx)
		case <-it.owner.stopping:
			return wire.ErrAgain
		}
	}
}
