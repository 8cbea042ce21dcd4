package db

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
)

// Lock locks a key, and waits while another request of this process has locked the same key. The
// caller must call unlock if err is nil.
func (db *DB) Lock(ctx context.Context, key string) (unlock func(), err error) {
	return db.locks.lock(ctx, key)
}

// keyLocks has a lock for each key.
type keyLocks struct {
	mu   sync.Mutex
	held map[string]*keyLock
}

type keyLock struct {
	ctxlock.Mutex
	waiting int
}

func (l *keyLocks) lock(ctx context.Context, key string) (unlock func(), err error) {
	l.mu.Lock()
	k := l.held[key]
	if k == nil {
		if l.held == nil {
			l.held = make(map[string]*keyLock)
		}
		k = &keyLock{Mutex: ctxlock.New()}
		l.held[key] = k
	}
	k.waiting++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		k.waiting--
		if k.waiting == 0 {
			delete(l.held, key)
		}
	}
	if err := k.LockContext(ctx); err != nil {
		leave()
		return nil, err
	}
	return func() { k.Unlock(); leave() }, nil
}
