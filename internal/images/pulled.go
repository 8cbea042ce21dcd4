package images

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxPulled limits the number of manifests whose pulls are buffered in memory. While the buffer is
// full, pulls of further manifests are not recorded.
const maxPulled = 50_000

// pulls buffers the manifests whose last pull has not been stored yet.
type pulls struct {
	writer ctxlock.Mutex // held during StorePulls
	added  loop.Signal

	mu      sync.Mutex
	waiting map[string]map[digest.Digest]bool // the pulled manifests that wait to be stored, by repository
	writing map[string]map[digest.Digest]bool // the pulls that a running StorePulls is writing
	n       int
	storing bool      // Pulled has started a StorePulls in the background
	last    time.Time // of the latest call of Pulled
}

// hasPullWithin reports whether this process has served a manifest within the period.
func (p *pulls) hasPullWithin(period time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.last) < period
}

// Pulled records that a manifest was pulled, for retention rules. It only buffers the pull in
// memory, and never waits for I/O. gc.Collector stores the buffered pulls periodically and at
// shutdown, and Pulled starts storing them in the background once the buffer is half full. A
// read-only registry records no pulls.
func (s *Store) Pulled(repository string, d digest.Digest) {
	if s.opt.ReadOnly {
		return
	}
	p := &s.pulls
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = time.Now()
	of := p.waiting[repository]
	if of[d] || p.n >= maxPulled {
		return
	}
	if of == nil {
		of = make(map[digest.Digest]bool)
		if p.waiting == nil {
			p.waiting = make(map[string]map[digest.Digest]bool)
		}
		p.waiting[repository] = of
	}
	of[d] = true
	p.n++
	p.added.Notify()
	if p.n >= maxPulled/2 && !p.storing {
		p.storing = true
		s.records.Background(s.opt.Timeout, func(ctx context.Context) {
			if err := s.StorePulls(ctx); err != nil {
				s.opt.Logger.Warn("cannot store the latest pulls; will try again", "error", err)
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			p.storing = false
		})
	}
}

// NewPulls reports each pull that gives StorePulls more work.
func (s *Store) NewPulls() *loop.Signal { return &s.pulls.added }

// StorePulls writes the recorded pulls to the storage. It writes the pull time of each manifest at
// most once a day. It first waits for any concurrent call, so that all earlier pulls are in the
// storage when it succeeds.
func (s *Store) StorePulls(ctx context.Context) error {
	ctx = kv.UseReserve(ctx) // store pulls even on a full disk, because retention still relies on them
	p := &s.pulls
	if err := p.writer.LockContext(ctx); err != nil {
		return err
	}
	defer p.writer.Unlock()
	p.mu.Lock()
	waiting := p.waiting
	p.waiting, p.n = nil, 0
	p.writing = waiting
	p.mu.Unlock()
	var errs []error
	for repository, digests := range waiting {
		if err := s.storePullsOf(ctx, repository, maps.Clone(digests)); err != nil {
			errs = append(errs, err)
			for d := range digests {
				s.Pulled(repository, d) // keep the pull for the next attempt
			}
		}
	}
	p.mu.Lock()
	p.writing = nil
	p.mu.Unlock()
	return errors.Join(errs...)
}

// unstoredPulls returns the manifests of a repository whose pulls may not be in the storage yet.
func (s *Store) unstoredPulls(repository string) map[digest.Digest]bool {
	s.pulls.mu.Lock()
	defer s.pulls.mu.Unlock()
	unstored := make(map[digest.Digest]bool)
	maps.Copy(unstored, s.pulls.waiting[repository])
	maps.Copy(unstored, s.pulls.writing[repository])
	return unstored
}

// hasUnstoredPulls reports whether a repository has pulls that may not be in the storage yet.
func (s *Store) hasUnstoredPulls(repository string) bool {
	s.pulls.mu.Lock()
	defer s.pulls.mu.Unlock()
	return len(s.pulls.waiting[repository]) > 0 || len(s.pulls.writing[repository]) > 0
}

func (s *Store) hasUnstoredPull(repository string, d digest.Digest) bool {
	s.pulls.mu.Lock()
	defer s.pulls.mu.Unlock()
	return s.pulls.waiting[repository][d] || s.pulls.writing[repository][d]
}

func (s *Store) storePullsOf(ctx context.Context, repository string, digests map[digest.Digest]bool) error {
	ts := s.records.Now()
	// Skip the manifests for which the cached list of pulls already has a pull from today. Most
	// calls then need no storage request.
	maps.DeleteFunc(digests, func(d digest.Digest, _ bool) bool {
		e, ok := s.records.Known(db.PulledList(repository), db.PackDigest(d))
		return ok && day(e.Timestamp.Time()) == day(ts.Time())
	})
	if len(digests) == 0 {
		return nil
	}
	list, err := s.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return err
	}
	entries := make([]format.ListEntry, 0, min(len(digests), db.MaxAppendEntries))
	for d := range digests {
		if e, ok := list.Get(db.PackDigest(d)); ok && day(e.Timestamp.Time()) >= day(ts.Time()) {
			continue
		}
		entries = append(entries, format.Add(db.PackDigest(d), ts))
		if len(entries) == db.MaxAppendEntries {
			if err := s.records.Append(ctx, db.PulledList(repository), entries...); err != nil {
				return err
			}
			entries = entries[:0]
		}
	}
	return s.records.Append(ctx, db.PulledList(repository), entries...)
}

func day(t time.Time) int64 { return t.Unix() / (24 * 3600) }
