package images

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// PullTimes holds the last pulls of a repository's manifests, including each pull that this process
// had recorded when they were read. A time may be up to db.PulledPrecision too early, and is zero
// if no pull was recorded. It is safe for concurrent use.
type PullTimes struct {
	images     *Store
	repository string
	unstored   map[digest.Digest]bool
	stored     *store.List
}

// PullTimes reads the last pulls of a repository's manifests.
func (s *Store) PullTimes(ctx context.Context, repository string) (*PullTimes, error) {
	// StorePulls moves pulls from the buffer to the list, so the opposite order of these reads
	// could miss a pull in both places.
	unstored := s.unstoredPulls(repository)
	stored, err := s.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return nil, err
	}
	return &PullTimes{images: s, repository: repository, unstored: unstored, stored: stored}, nil
}

// Damaged reports whether stored pulls may have been lost.
func (p *PullTimes) Damaged() bool { return p.stored.Damaged() }

// IsSame reports whether p is known to have no pull that an earlier read lacks. It does no I/O.
func (p *PullTimes) IsSame(earlier *PullTimes) bool {
	return !p.hasUnstored() && p.stored.Checksum() == earlier.stored.Checksum()
}

// Of returns the last pull of any of the manifests, without I/O.
func (p *PullTimes) Of(manifests ...digest.Digest) (last time.Time) {
	for _, d := range manifests {
		if p.isUnstored(d) {
			return p.images.opt.Now()
		}
		if e, ok := p.stored.Get(db.PackDigest(d)); ok && !e.Dropped() && e.Timestamp.Time().After(last) {
			last = e.Timestamp.Time()
		}
	}
	return last
}

// OfImage returns the last pull of a manifest or, if that is an index, of any manifest below it.
func (p *PullTimes) OfImage(ctx context.Context, top digest.Digest) (time.Time, error) {
	if p.stored.Empty() && !p.hasUnstored() {
		return time.Time{}, nil
	}
	manifests, seen := []digest.Digest{top}, map[digest.Digest]bool{top: true}
	for i := 0; i < len(manifests); i++ {
		d := manifests[i]
		if p.isUnstored(d) { // No pull can be later.
			return p.images.opt.Now(), nil
		}
		rec, err := p.images.records.Read(ctx, db.ManifestKey(p.repository, d))
		if err != nil {
			return time.Time{}, err
		}
		if !db.Visible(rec) {
			continue
		}
		doc, err := p.images.db.Document(ctx, d, rec)
		if err != nil {
			return time.Time{}, err
		}
		for _, child := range doc.Manifests {
			if !seen[child.Digest] {
				seen[child.Digest] = true
				manifests = append(manifests, child.Digest)
			}
		}
	}
	return p.Of(manifests...), nil
}

// ofRepository returns the last pull of any manifest.
func (p *PullTimes) ofRepository() (last time.Time) {
	if p.hasUnstored() {
		return p.images.opt.Now()
	}
	for e := range p.stored.All() {
		if e.Timestamp.Time().After(last) {
			last = e.Timestamp.Time()
		}
	}
	return last
}

// isUnstored also looks at the current buffer, so that retention notices a pull of the last second.
func (p *PullTimes) isUnstored(d digest.Digest) bool {
	return p.unstored[d] || p.images.hasUnstoredPull(p.repository, d)
}

func (p *PullTimes) hasUnstored() bool {
	return len(p.unstored) > 0 || p.images.hasUnstoredPulls(p.repository)
}

// LastPull is PullTimes.OfImage for a caller that asks about only one image.
func (s *Store) LastPull(ctx context.Context, repository string, d digest.Digest) (time.Time, error) {
	times, err := s.PullTimes(ctx, repository)
	if err != nil {
		return time.Time{}, err
	}
	return times.OfImage(ctx, d)
}

// PulledSince returns the manifests of a repository that may have been pulled after a time, each
// with its last pull. Some of them may have been deleted since.
func (s *Store) PulledSince(ctx context.Context, repository string, since time.Time) (map[digest.Digest]time.Time, error) {
	times, err := s.PullTimes(ctx, repository)
	if err != nil {
		return nil, err
	}
	pulled := make(map[digest.Digest]time.Time)
	for e := range times.stored.All() {
		if d, err := db.UnpackDigest(e.Name); err == nil && e.Timestamp.Time().Add(db.PulledPrecision).After(since) {
			pulled[d] = e.Timestamp.Time()
		}
	}
	now := s.opt.Now()
	for d := range times.unstored {
		pulled[d] = now
	}
	return pulled, nil
}
