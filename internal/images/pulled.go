package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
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

// PulledSince returns the manifests of a repository that were pulled after a time, each with the
// time of its last pull. A returned time may be up to db.PulledPrecision too early. Some of the
// manifests may have been deleted since.
func (s *Store) PulledSince(ctx context.Context, repository string, since time.Time) (map[digest.Digest]time.Time, error) {
	// Read the in-memory buffer first, and the stored list second. A concurrent StorePulls moves
	// pulls from the buffer to the list, so the opposite order could miss a pull in both places.
	s.pulls.mu.Lock()
	unstored := slices.Collect(maps.Keys(s.pulls.waiting[repository]))
	unstored = slices.AppendSeq(unstored, maps.Keys(s.pulls.writing[repository]))
	s.pulls.mu.Unlock()
	list, err := s.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return nil, err
	}
	pulled := make(map[digest.Digest]time.Time)
	for e := range list.All() {
		if d, err := db.UnpackDigest(e.Name); err == nil && e.Timestamp.Time().Add(db.PulledPrecision).After(since) {
			pulled[d] = e.Timestamp.Time()
		}
	}
	now := s.opt.Now()
	for _, d := range unstored {
		pulled[d] = now
	}
	return pulled, nil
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

// LastPull returns the time of the last pull of a manifest, or zero if none was recorded. The
// result may be up to db.PulledPrecision too early. If the manifest is an index, a pull of one of
// its children counts as a pull of the index.
func (s *Store) LastPull(ctx context.Context, repository string, d digest.Digest) (time.Time, error) {
	pulled, err := s.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return time.Time{}, err
	}
	return s.LastPullIn(ctx, pulled, repository, d)
}

// PullTimes returns a function that looks up the last pull of any of the given manifests, without
// I/O. Unlike LastPull, it leaves it to the caller to name the children of an index.
func (s *Store) PullTimes(ctx context.Context, repository string) (func(...digest.Digest) time.Time, error) {
	pulled, err := s.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return nil, err
	}
	return func(manifests ...digest.Digest) (last time.Time) {
		for _, d := range manifests {
			if s.hasUnstoredPull(repository, d) {
				return s.opt.Now()
			}
			if e, ok := pulled.Get(db.PackDigest(d)); ok && !e.Dropped() && e.Timestamp.Time().After(last) {
				last = e.Timestamp.Time()
			}
		}
		return last
	}, nil
}

// LastPullIn is like LastPull, for a caller that has already read the repository's db.PulledList.
func (s *Store) LastPullIn(ctx context.Context, pulled *store.List, repository string, top digest.Digest) (last time.Time, err error) {
	if pulled.Empty() && !s.hasUnstoredPulls(repository) {
		return last, nil
	}
	seen := map[digest.Digest]bool{top: true}
	for queue := []digest.Digest{top}; len(queue) > 0; queue = queue[1:] {
		d := queue[0]
		if s.hasUnstoredPull(repository, d) {
			return s.opt.Now(), nil
		}
		if e, ok := pulled.Get(db.PackDigest(d)); ok && !e.Dropped() && e.Timestamp.Time().After(last) {
			last = e.Timestamp.Time()
		}
		rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
		if err != nil {
			return last, err
		}
		if !db.Visible(rec) {
			continue
		}
		doc, err := s.db.Document(ctx, d, rec)
		if err != nil {
			return last, err
		}
		for _, child := range doc.Manifests {
			if !seen[child.Digest] {
				seen[child.Digest] = true
				queue = append(queue, child.Digest)
			}
		}
	}
	return last, nil
}
