package web

import (
	"context"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// snapshot caches a value that is slow to compute. A request gets the cached value, and starts a
// refresh in the background if the value is stale (stale-while-revalidate). The type has nothing to
// do with the snapshots in the bucket.
type snapshot[T any] struct {
	now  func() time.Time
	age  time.Duration // the age at which the value becomes stale
	read func(context.Context) (T, error)

	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu      sync.Mutex
	value   T
	at      time.Time     // when the last successful refresh began; zero if there was none
	took    time.Duration // the duration of the last successful refresh
	changes int           // how often the value has been invalidated
	// included is the value that s.changes had when the last successful refresh began. If s.changes
	// has grown since then, the cached value must be computed again.
	included int
	reading  chan struct{} // closed when the running refresh ends; nil if none is running
	err      error         // the error of the last refresh
}

// snapshotTimeout is the timeout for computing a snapshot's value once.
const snapshotTimeout = 30 * time.Minute

func newSnapshot[T any](now func() time.Time, age time.Duration, read func(context.Context) (T, error)) *snapshot[T] {
	s := &snapshot[T]{now: now, age: age, read: read}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// reading is the result of snapshot.get: the cached value, and how current that value is.
type reading[T any] struct {
	Value T
	At    time.Time // when the value was read; zero if it was never read
	Err   error     // why the last refresh failed
	Old   bool      // the value was invalidated, and a refresh is running
}

// listWait is how long a request from a browser waits for a list that is slow to compute. After
// that, the page is sent without the new list, and reloads itself until the list is ready.
const listWait = 250 * time.Millisecond

// get returns the value. If it is missing or was invalidated, get waits up to timeout for a
// refresh.
func (s *snapshot[T]) get(ctx context.Context, timeout time.Duration) reading[T] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	changes := s.changes
	// Wait for up to two refreshes. A refresh that is already running may have started before the
	// value was invalidated, and a second refresh is then needed.
	for range 2 {
		missing := s.at.IsZero() || s.included < changes
		// The value is stale if it is older than s.age, and also older than ten times the duration
		// of the last refresh. The second condition keeps slow refreshes from running for more than
		// a tenth of the time.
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

// start begins a refresh in the background. The caller holds s.mu.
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
		s.err = err
		if err == nil {
			s.value = value
			s.at = began
			s.took = s.now().Sub(began)
			s.included = changes
		}
		s.reading = nil
		close(ended)
	})
}

// changed invalidates the value.
func (s *snapshot[T]) changed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changes++
}

// expire invalidates the cached value if more than the given duration has passed since the value
// finished computing. It does nothing while a refresh is running.
func (s *snapshot[T]) expire(after time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The computation began at s.at, and finished s.took later.
	if s.reading == nil && s.now().Sub(s.at) > s.took+after {
		s.changes++
	}
}

func (s *snapshot[T]) close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.wg.Wait()
}

// reportOptions configure a Cache. All fields are required.
type reportOptions struct {
	Images    catalogStore
	Usage     Usage
	Collector Collector
	Forecast  func(context.Context) (pullrules.Forecast, error)
	Now       func() time.Time
}

// reportCache holds the reports about the whole registry. It is safe for concurrent use.
type reportCache struct {
	catalog  *catalog
	deleted  *snapshot[[]usage.DeletedImage]
	space    *snapshot[spaceReport]
	quotas   *snapshot[[]usage.QuotaUsage]
	freeable *snapshot[freeReport]
	forecast *snapshot[pullrules.Forecast] // the images that violate a pull rule

	opt reportOptions
}

// newReportCache returns an empty Cache. The caller must call Close.
func newReportCache(opt reportOptions) *reportCache {
	c := &reportCache{opt: opt, catalog: newCatalog(opt.Images, opt.Now)}
	c.deleted = newSnapshot(opt.Now, time.Minute, c.readDeleted)
	c.space = newSnapshot(opt.Now, 10*time.Minute, c.readSpace)
	c.quotas = newSnapshot(opt.Now, time.Minute, c.readQuotas)
	c.freeable = newSnapshot(opt.Now, time.Minute, func(ctx context.Context) (freeReport, error) { return c.readFreeReport(ctx, "") })
	c.forecast = newSnapshot(opt.Now, time.Minute, opt.Forecast)
	return c
}

// close stops the background refreshes.
func (c *reportCache) close() {
	c.catalog.close()
	c.deleted.close()
	c.space.close()
	c.quotas.close()
	c.freeable.close()
	c.forecast.close()
}
