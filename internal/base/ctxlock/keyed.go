package ctxlock

import (
	"context"
	"sync"
)

// Keyed has a Mutex for each key that is in use. The zero value is ready to use.
type Keyed[K comparable] struct {
	mu    sync.Mutex
	locks map[K]*sharedMutex
}

type sharedMutex struct {
	Mutex
	users int // the holder and the waiters; guarded by Keyed.mu
}

// Lock waits for the lock of a key. If ctx ends first, it returns context.Cause(ctx). Otherwise the
// caller must call unlock.
func (k *Keyed[K]) Lock(ctx context.Context, key K) (unlock func(), err error) {
	k.mu.Lock()
	m := k.locks[key]
	if m == nil {
		if k.locks == nil {
			k.locks = make(map[K]*sharedMutex)
		}
		m = &sharedMutex{Mutex: New()}
		k.locks[key] = m
	}
	m.users++
	k.mu.Unlock()
	leave := func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		m.users--
		if m.users == 0 {
			delete(k.locks, key)
		}
	}
	if err := m.LockContext(ctx); err != nil {
		leave()
		return nil, err
	}
	return func() { m.Unlock(); leave() }, nil
}
