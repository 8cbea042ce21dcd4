package mirror

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// snapshotTTL is how long a stored list is cached. The cached list must expire, because commands
// and other registries can change the stored list.
const snapshotTTL = 3 * time.Second

// snapshot caches a stored list that every request needs. The zero value is ready to use.
type snapshot[T any] struct {
	reading sync.Mutex
	value   T                        // the result of the last read, guarded by reading
	last    atomic.Pointer[dated[T]] // nil until the first read, and after forget
}

type dated[T any] struct {
	value T
	at    time.Time
}

// get returns the cached value. If that has expired, one request replaces it with the result of
// read, while concurrent requests use the old value. read gets the old value, or the zero value.
func (s *snapshot[T]) get(ctx context.Context, read func(ctx context.Context, old T) T) T {
	last := s.last.Load()
	if last != nil && (time.Since(last.at) < snapshotTTL || !s.reading.TryLock()) {
		return last.value
	}
	if last == nil {
		s.reading.Lock()
	}
	defer s.reading.Unlock()
	if now := s.last.Load(); now != nil && now != last {
		return now.value
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), knownTagTimeout)
	defer cancel()
	s.value = read(ctx, s.value)
	s.last.Store(&dated[T]{s.value, time.Now()})
	return s.value
}

// forget makes the next call of get wait for a new read.
func (s *snapshot[T]) forget() {
	s.reading.Lock() // Otherwise, a running read could store an older value afterwards.
	defer s.reading.Unlock()
	s.last.Store(nil)
}
