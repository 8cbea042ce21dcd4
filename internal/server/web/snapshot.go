package web

import (
	"context"
	"sync"
	"time"
)

// snapshot is something that takes long to find out. Pages show it as it was when
// it was last read, and it is read again in the background when somebody looks at
// it and it is old.
type snapshot[T any] struct {
	now  func() time.Time
	age  time.Duration // from which on it is old
	read func(context.Context) (T, error)

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu       sync.Mutex
	value    T
	at       time.Time     // when value was read; zero: not yet
	took     time.Duration // to read it
	changes  int           // how often changed was called
	included int           // the changes that value has
	reading  chan struct{} // closed when the reading under way ends; nil: there is none
	err      error         // of the last reading
}

// snapshotTimeout bounds a reading.
const snapshotTimeout = 30 * time.Minute

func newSnapshot[T any](now func() time.Time, age time.Duration, read func(context.Context) (T, error)) *snapshot[T] {
	s := &snapshot[T]{now: now, age: age, read: read}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// reading is a value with what a page says about its age.
type reading[T any] struct {
	Value T
	At    time.Time // zero: it has not been read yet
	Err   error     // why the last reading failed
	Old   bool      // it is being read again, since something has changed
}

// listPatience is how long people wait for a list that takes long in a large registry. The
// page loads itself again until it is there.
const listPatience = 250 * time.Millisecond

// get returns the value. If it has not been read yet, or has changed, get waits
// for up to patience for a new one.
func (s *snapshot[T]) get(ctx context.Context, patience time.Duration) reading[T] {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	changes := s.changes
	for range 2 { // the reading under way may have begun before the change
		missing := s.at.IsZero() || s.included < changes
		// What takes long is not read all the time.
		old := missing || s.now().Sub(s.at) > max(s.age, 10*s.took)
		if old && s.reading == nil && s.ctx.Err() == nil {
			s.start()
		}
		if !missing || s.reading == nil {
			break
		}
		ready := s.reading
		s.mu.Unlock()
		select {
		case <-ready:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}
	return reading[T]{s.value, s.at, s.err, s.included < changes && s.reading != nil}
}

// start reads the value in the background. Called with s.mu held.
func (s *snapshot[T]) start() {
	ended := make(chan struct{})
	s.reading = ended
	changes := s.changes
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(s.ctx, snapshotTimeout)
		defer cancel()
		began := s.now()
		value, err := s.read(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.err = err; err == nil {
			s.value, s.at, s.took, s.included = value, began, s.now().Sub(began), changes
		}
		s.reading = nil
		close(ended)
	})
}

// changed has the next get read the value again.
func (s *snapshot[T]) changed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changes++
}

func (s *snapshot[T]) close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.wg.Wait()
}
