package reports

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Snapshot caches a value that is slow to compute. A request gets the cached value, and starts a
// refresh in the background if the value is stale (stale-while-revalidate). The type has nothing to
// do with the snapshots in the bucket.
type Snapshot[T any] struct {
	now  func() time.Time
	age  time.Duration // the age at which the value becomes stale
	read func(context.Context) (T, error)

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu      sync.Mutex
	value   T
	gaps    []string      // the damaged lists from which the value was computed
	at      time.Time     // when the last successful refresh began; zero if there was none
	took    time.Duration // the duration of the last successful refresh
	changes int           // how often the value has been invalidated
	// included is the value that s.changes had when the last successful refresh began. If s.changes
	// has grown since then, the cached value must be computed again.
	included int
	Reading  chan struct{} // closed when the running refresh ends; nil if none is running
	err      error         // the error of the last refresh
}

// snapshotTimeout is the timeout for computing a snapshot's value once.
const snapshotTimeout = 30 * time.Minute

func newSnapshot[T any](now func() time.Time, age time.Duration, read func(context.Context) (T, error)) *Snapshot[T] {
	s := &Snapshot[T]{now: now, age: age, read: read}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Reading is the result of snapshot.get: the cached value, and how current that value is.
type Reading[T any] struct {
	Value T
	At    time.Time // when the value was read; zero if it was never read
	Err   error     // why the last refresh failed
	Old   bool      // the value was invalidated, and a refresh is running
}

// Get returns the value. If it is missing or was invalidated, get waits up to timeout for a
// refresh.
func (s *Snapshot[T]) Get(ctx context.Context, timeout time.Duration) Reading[T] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.gaps) > 0 && s.Reading == nil && s.now().Sub(s.at) >= 10*s.took {
		s.changes++ // The lists may have been repaired.
	}
	changes := s.changes
	// Wait for up to two refreshes. A refresh that is already running may have started before the
	// value was invalidated, and a second refresh is then needed.
	for range 2 {
		missing := s.at.IsZero() || s.included < changes
		// The value is stale if it is older than s.age, and also older than ten times the duration
		// of the last refresh. The second condition keeps slow refreshes from running for more than
		// a tenth of the time.
		old := missing || s.now().Sub(s.at) > max(s.age, 10*s.took)
		if old && s.Reading == nil && s.ctx.Err() == nil {
			s.start()
		}
		if !missing || s.Reading == nil {
			break
		}
		ready := s.Reading
		s.mu.Unlock()
		select {
		case <-ready:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}
	if err := store.CheckGaps(ctx, s.gaps...); err != nil {
		return Reading[T]{Err: err}
	}
	return Reading[T]{s.value, s.at, s.err, s.included < changes && s.Reading != nil}
}

// start begins a refresh in the background. The caller holds s.mu.
func (s *Snapshot[T]) start() {
	ended := make(chan struct{})
	s.Reading = ended
	changes := s.changes
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(s.ctx, snapshotTimeout)
		defer cancel()
		began := s.now()
		gaps := store.Gaps{OnlyIndexes: true}
		value, err := s.read(gaps.Tolerate(ctx))
		s.mu.Lock()
		defer s.mu.Unlock()
		s.err = err
		if err == nil {
			s.value = value
			s.gaps = gaps.Lists()
			s.at = began
			s.took = s.now().Sub(began)
			s.included = changes
		}
		s.Reading = nil
		close(ended)
	})
}

// Changed invalidates the value.
func (s *Snapshot[T]) Changed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changes++
}

// Expire invalidates the cached value if more than the given duration has passed since the value
// finished computing. It does nothing while a refresh is running.
func (s *Snapshot[T]) Expire(after time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The computation began at s.at, and finished s.took later.
	if s.Reading == nil && s.now().Sub(s.at) > s.took+after {
		s.changes++
	}
}

func (s *Snapshot[T]) close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.wg.Wait()
}

// Renew invalidates the cached value, unless computing it again would take over a tenth of the
// time. A cheap value thus shows every change, even one that another process has made.
func (s *Snapshot[T]) Renew() { s.invalidateAfter(10) }

// Refresh invalidates the cached value, so that the next call of get computes it again. Any viewer
// can request a refresh, so refreshes are rate-limited: refresh does nothing while the value is
// being computed, and during a cooldown afterwards. The cooldown lasts as long as the computation
// took.
func (s *Snapshot[T]) Refresh() { s.invalidateAfter(2) }

// invalidateAfter invalidates a value whose age is at least factor times its computation's length.
func (s *Snapshot[T]) invalidateAfter(factor time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Reading == nil && s.now().Sub(s.at) >= factor*s.took {
		s.changes++
	}
}
