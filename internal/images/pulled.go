package images

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxPulled limits the number of manifests whose pulls are buffered in memory.
const maxPulled = 50_000

// pulls buffers the manifests whose last pull has not been stored yet.
type pulls struct {
	mu      sync.Mutex
	waiting map[string]map[digest.Digest]bool // the pulled manifests, by repository
	n       int
	storing bool
}

// Pulled records that a manifest was pulled, for retention rules. It does no I/O: gc.Collector stores pulls
// periodically and at shutdown. A read-only registry records no pulls.
func (s *Store) Pulled(repository string, d digest.Digest) {
	if s.opt.ReadOnly {
		return
	}
	p := &s.pulls
	p.mu.Lock()
	defer p.mu.Unlock()
	of := p.waiting[repository]
	if of[d] || p.n >= maxPulled {
		return
	}
	if of == nil {
		if of = make(map[digest.Digest]bool); p.waiting == nil {
			p.waiting = make(map[string]map[digest.Digest]bool)
		}
		p.waiting[repository] = of
	}
	of[d] = true
	if p.n++; p.n >= maxPulled/2 && !p.storing {
		p.storing = true
		s.records.Background(s.opt.Timeout, func(ctx context.Context) {
			if err := s.StorePulls(ctx); err != nil {
				s.opt.Logger.Warn("cannot store the latest pulls; will try again", "error", err)
			}
		})
	}
}

// StorePulls writes the recorded pulls to the storage. It writes the pull time of each manifest at most once a day.
func (s *Store) StorePulls(ctx context.Context) error {
	ctx = kv.UseReserve(ctx) // retention rules also run on a full disk
	p := &s.pulls
	p.mu.Lock()
	waiting := p.waiting
	p.waiting, p.n = nil, 0
	p.mu.Unlock()
	var errs []error
	for repository, digests := range waiting {
		if err := s.storePullsOf(ctx, repository, digests); err != nil {
			errs = append(errs, err)
			for d := range digests {
				s.Pulled(repository, d) // keep the pull for the next attempt
			}
		}
	}
	p.mu.Lock()
	p.storing = false
	p.mu.Unlock()
	return errors.Join(errs...)
}

// hasUnstoredPulls reports whether a repository was pulled from since the last StorePulls.
func (s *Store) hasUnstoredPulls(repository string) bool {
	s.pulls.mu.Lock()
	defer s.pulls.mu.Unlock()
	return len(s.pulls.waiting[repository]) > 0
}

func (s *Store) storePullsOf(ctx context.Context, repository string, digests map[digest.Digest]bool) error {
	list, err := s.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return err
	}
	ts := s.records.Now()
	entries := make([]format.ListEntry, 0, min(len(digests), db.MaxAppendEntries))
	for d := range digests {
		if e, ok := list.Get(db.PackDigest(d)); ok && day(e.Timestamp.Time()) == day(ts.Time()) {
			continue
		}
		if entries = append(entries, format.Add(db.PackDigest(d), ts)); len(entries) == db.MaxAppendEntries {
			if err := s.records.Append(ctx, db.PulledList(repository), entries...); err != nil {
				return err
			}
			entries = entries[:0]
		}
	}
	return s.records.Append(ctx, db.PulledList(repository), entries...)
}

func day(t time.Time) int64 { return t.Unix() / (24 * 3600) }
