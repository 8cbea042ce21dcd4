package images

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Fingerprinter detects which repositories have changed. A caller stores the fingerprint of each
// repository that it has read, and reads the repository again when the current fingerprint differs.
// Replication to followers, the search index, and the backup all detect changes in this way. A
// Fingerprinter is safe for concurrent use.
//
// A push updates the lists of manifests and tags first and writes its records afterwards, so the
// fingerprint changes before the push is readable. A caller that finds a list entry without its
// record (see db.Pending) must not store the fingerprint. The record's arrival does not change the
// fingerprint again, so the caller would miss the push.
type Fingerprinter struct {
	store *Store
	lists []func(repository string) string // each function returns the key of one list of a repository
	hash  func([]*store.List) fingerprint
	cache memo.Cache[string, cachedFingerprint]
}

// maxFingerprints is the number of fingerprints that a Fingerprinter caches. A full cache takes
// about 35 MiB.
const maxFingerprints = 200_000

// cachedFingerprint is a fingerprint together with the revisions of the lists that it was computed
// from. The storage changes a list's revision whenever the list changes, so the fingerprint is
// valid while all revisions are the same.
type cachedFingerprint struct {
	fingerprint
	revisions []uint64
}

// NewFingerprinter returns a Fingerprinter that hashes each repository's list of manifests, its
// list of tags, and any further lists, in that order. Each function in further returns the key of
// one additional list of a repository.
func (s *Store) NewFingerprinter(further ...func(repository string) string) *Fingerprinter {
	f := &Fingerprinter{store: s, hash: fingerprintOf, lists: append([]func(string) string{db.ManifestsList, db.TagsList}, further...)}
	f.cache.Capacity = maxFingerprints
	return f
}

// Fingerprints returns the names, fingerprints, and ages of the given repositories, in the same
// order. It reads only the lists that may have changed since their fingerprint was cached.
func (f *Fingerprinter) Fingerprints(ctx context.Context, repositories []string) ([]RepositorySummary, error) {
	summaries := make([]RepositorySummary, 0, len(repositories))
	for batch := range slices.Chunk(repositories, announceBatch/len(f.lists)) {
		current, err := f.current(ctx, batch)
		if err != nil {
			return nil, err
		}
		for _, name := range batch {
			age := max(0, f.store.Now().Sub(current[name].newest.Time()))
			summaries = append(summaries, RepositorySummary{Name: name, Fingerprint: current[name].String(), Age: int64(age / time.Second)})
		}
	}
	return summaries, nil
}

// current returns the fingerprints of one batch of repositories, by repository name. It recomputes
// the fingerprints whose cached value is out of date.
func (f *Fingerprinter) current(ctx context.Context, repositories []string) (map[string]cachedFingerprint, error) {
	// Read the lists' revisions before their contents. If a list changes between the two reads, the
	// fingerprint is cached with an outdated revision, so the next call computes it again.
	all, err := f.store.records.Revisions(ctx, f.keys(repositories)...)
	if err != nil {
		return nil, err
	}
	current := make(map[string]cachedFingerprint, len(repositories))
	var stale []string
	for i, name := range repositories {
		revisions := all[i*len(f.lists):][:len(f.lists)]
		cached, _ := f.cache.Get(name)
		if !slices.Equal(cached.revisions, revisions) {
			cached = cachedFingerprint{revisions: slices.Clone(revisions)}
			stale = append(stale, name)
		}
		current[name] = cached
	}
	lists, err := f.Lists(ctx, stale)
	if err != nil {
		return nil, err
	}
	for i, name := range stale {
		current[name] = cachedFingerprint{f.hash(lists[i]), current[name].revisions}
		if !slices.ContainsFunc(lists[i], (*store.List).Damaged) { // A disk can recover without a new revision.
			f.remember(name, current[name])
		}
	}
	return current, nil
}

func (f *Fingerprinter) remember(repository string, c cachedFingerprint) {
	// A backend that does not track revisions reports 0 for every list. Do not cache the
	// fingerprint then, because it would never be invalidated.
	if slices.Contains(c.revisions, 0) {
		return
	}
	weight := 1
	if _, replaces := f.cache.Get(repository); replaces {
		weight = 0
	}
	f.cache.Put(repository, c, weight)
}

// Lists reads, with one request, the lists from which the fingerprints of the given repositories
// are computed. The result has one slice for each repository, in the order that Fingerprint
// expects. The lists may be damaged, so that one repository cannot hide the changes of the others.
func (f *Fingerprinter) Lists(ctx context.Context, repositories []string) ([][]*store.List, error) {
	all, err := f.store.records.ListAll(store.IgnoreGaps(ctx), f.keys(repositories)...)
	return slices.Collect(slices.Chunk(all, len(f.lists))), err
}

func (f *Fingerprinter) keys(repositories []string) (keys []string) {
	for _, name := range repositories {
		for _, list := range f.lists {
			keys = append(keys, list(name))
		}
	}
	return keys
}

// Fingerprint returns the fingerprint of a repository with the given lists. The caller must pass
// the list of manifests first, then the list of tags, and then any further lists in the order in
// which they were given to NewFingerprinter.
func Fingerprint(lists ...*store.List) string { return fingerprintOf(lists).String() }

// fingerprint is a hash of a repository's lists, together with the time of their newest entry.
type fingerprint struct {
	hash   [16]byte
	newest format.Timestamp // when the newest entry was added
}

func (f fingerprint) String() string { return hex.EncodeToString(f.hash[:]) }

func fingerprintOf(lists []*store.List) fingerprint {
	hash := sha256.New()
	tags := lists[1]
	var b []byte
	var newest format.Timestamp
	for _, l := range lists {
		for e := range l.All() {
			b = e.Append(b[:0])
			hash.Write(b)
			newest = max(newest, e.Timestamp)
			if l == tags {
				newest = max(newest, db.Announced(&e))
			}
		}
		hash.Write(binary.AppendUvarint(b[:0], uint64(l.Len())))
		if l.Damaged() {
			hash.Write([]byte("damaged"))
		}
	}
	return fingerprint{[16]byte(hash.Sum(nil)), newest}
}

// LocalFingerprints is like Store.Fingerprints, but its cost does not grow with the cached lists.
// The fingerprints are comparable only within one process, and the ages are meaningless.
func (s *Store) LocalFingerprints(ctx context.Context, repositories []string) ([]RepositorySummary, error) {
	return s.localFingerprinter.Fingerprints(ctx, repositories)
}

// LocalFingerprint returns what Store.LocalFingerprints reports for the given lists.
func LocalFingerprint(manifests, tags *store.List) string {
	return localFingerprintOf([]*store.List{manifests, tags}).String()
}

func (s *Store) newLocalFingerprinter() *Fingerprinter {
	f := s.NewFingerprinter()
	f.hash = localFingerprintOf
	return f
}

func localFingerprintOf(lists []*store.List) (f fingerprint) {
	for i, l := range lists {
		sum := l.Checksum()
		if l.Damaged() {
			sum = ^sum
		}
		binary.BigEndian.PutUint64(f.hash[8*i:], sum)
	}
	return f
}
