package images

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file has the source's side of the exchange by which a follower stops serving purged content.
// The follower stores each purge as a FollowedBlock.

// maxPurgeDelay is how long a purge may take from its entry in db.PurgedList to its tombstone.
const maxPurgeDelay = 10 * time.Minute

func purgeID(d digest.Digest) string { return entryID("purge of " + string(d)) }

// IsPurge reports whether the source has purged the content, instead of blocking it.
func (b *SourceBlock) IsPurge() bool { return b.Entry == purgeID(b.Digest) }

// addPurges tells a follower what a repository has purged, and has not received again since.
func (s *Store) addPurges(ctx context.Context, repository string, answer *SourceBlocks) error {
	list, err := s.records.SalvageList(ctx, db.PurgedList)
	if err != nil {
		return err
	}
	var keys []string
	manifests, links := db.ManifestKey(repository, ""), db.LinkKey(repository, "")
	for e := range list.All() {
		if strings.HasPrefix(e.Name, manifests) || strings.HasPrefix(e.Name, links) {
			keys = append(keys, e.Name)
		}
	}
	return s.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		if m, isPurged := purgeMarkerOf(rec); isPurged {
			answer.Purged = append(answer.Purged, SourceBlock{m.Digest, purgeID(m.Digest), "its source has purged it", m.Erased, m.Blob})
			return nil
		}
		// The entry precedes the tombstone, which does not change DenylistVersion again.
		listed, _ := list.Get(keys[i])
		isUnfinished := rec != nil && rec.Mtime < listed.Timestamp && s.Now().Sub(listed.Timestamp.Time()) < maxPurgeDelay
		answer.Incomplete = answer.Incomplete || isUnfinished
		return nil
	})
}

// addPresent tells a follower which of the asked digests a repository has, as a manifest or a blob.
func (s *Store) addPresent(ctx context.Context, repository string, asked []string, answer *SourceBlocks) error {
	var digests []digest.Digest
	var keys []string
	for _, name := range asked {
		if d := digest.Digest(name); CheckDigest(d) == nil {
			digests = append(digests, d)
			keys = append(keys, db.ManifestKey(repository, d), db.LinkKey(repository, d))
		}
	}
	return s.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		d := digests[i/2]
		isPurged := slices.ContainsFunc(answer.Purged, func(b SourceBlock) bool { return b.Digest == d })
		if db.Visible(rec) && !isPurged {
			answer.Present = append(answer.Present, d)
		}
		return nil
	})
}
