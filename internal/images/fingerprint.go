package images

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// fingerprint condenses the lists of a repository's manifests and tags.
type fingerprint struct {
	hash   [16]byte
	newest format.Timestamp // when the newest entry was added
}

// Fingerprint returns the RepositorySummary.Fingerprint of a repository with the given lists.
func Fingerprint(manifests, tags *store.List) string {
	f := fingerprintOf(manifests, tags)
	return hex.EncodeToString(f.hash[:])
}

func fingerprintOf(manifests, tags *store.List) fingerprint {
	hash := sha256.New()
	var b []byte
	var newest format.Timestamp
	for _, l := range []*store.List{manifests, tags} {
		for e := range l.All() {
			b = e.Append(b[:0])
			hash.Write(b)
			newest = max(newest, e.Timestamp)
			if l == tags {
				newest = max(newest, db.Announced(&e))
			}
		}
		hash.Write(binary.AppendUvarint(b[:0], uint64(l.Len())))
	}
	return fingerprint{[16]byte(hash.Sum(nil)), newest}
}

func (r *RepositorySummary) setFingerprint(f fingerprint, now time.Time) {
	r.Fingerprint, r.Age = hex.EncodeToString(f.hash[:]), int64(max(0, now.Sub(f.newest.Time())/time.Second))
}

// describe sets the fingerprints and the ages of repositories. It reads only the lists that may
// have changed since their fingerprint was cached.
func (s *Store) describe(ctx context.Context, repositories []RepositorySummary) error {
	keys := make([]string, 0, 2*len(repositories))
	for _, r := range repositories {
		keys = append(keys, db.ManifestsList(r.Name), db.TagsList(r.Name))
	}
	// Get the revisions before the lists, so that a change in between invalidates the cached
	// fingerprint.
	revisions, err := s.records.Revisions(ctx, keys...)
	if err != nil {
		return err
	}
	var stale []int
	var staleKeys []string
	for i, r := range repositories {
		if cached, ok := s.fingerprints.Get(r.Name); ok && cached.revisions == listRevisions(revisions[2*i:]) {
			repositories[i].setFingerprint(cached.fingerprint, s.opt.Now())
		} else {
			stale, staleKeys = append(stale, i), append(staleKeys, keys[2*i:2*i+2]...)
		}
	}
	lists, err := s.records.ListAll(ctx, staleKeys...)
	if err != nil {
		return err
	}
	for j, i := range stale {
		f := fingerprintOf(lists[2*j], lists[2*j+1])
		if current := listRevisions(revisions[2*i:]); !slices.Contains(current[:], 0) { // 0 would not reveal a change
			weight := 1
			if _, replaces := s.fingerprints.Get(repositories[i].Name); replaces {
				weight = 0
			}
			s.fingerprints.Put(repositories[i].Name, cachedFingerprint{f, current}, weight)
		}
		repositories[i].setFingerprint(f, s.opt.Now())
	}
	return nil
}

// listRevisions holds the revisions of a repository's lists of manifests and tags; see kv.Watcher.
type listRevisions [2]uint64

// maxFingerprints limits the memory of Store.fingerprints to about 30 MiB.
const maxFingerprints = 200_000

// cachedFingerprint is valid while the lists have the given revisions.
type cachedFingerprint struct {
	fingerprint
	revisions listRevisions
}
