package teams

import (
	"cmp"
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Lookup returns the teams for one request. It calls Recent at most once, and only on first use.
func (s *Store) Lookup(ctx context.Context) policy.TeamSource { return &lookup{store: s, ctx: ctx} }

type lookup struct {
	store *Store
	ctx   context.Context

	mu       sync.Mutex
	snapshot *Snapshot
	err      error
}

func (l *lookup) Teams() map[string]*policy.Team {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.snapshot == nil && l.err == nil {
		l.snapshot, l.err = l.store.Recent(l.ctx)
		l.err = cmp.Or(l.err, l.store.records.CheckNotSuspended(l.ctx))
	}
	if l.err != nil {
		return nil
	}
	return l.snapshot.Teams()
}

func (l *lookup) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
