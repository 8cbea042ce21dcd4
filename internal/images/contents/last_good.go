package contents

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A damaged manifest or tag keeps its last good line, which is the one in the newest snapshot. Each
// snapshot passes that line on to the next, so it also survives a restart.

// lastGood caches the last good lines of damaged items. Finding a line means downloading all parts
// with manifests and tags, so a scan first collects its requests, and then loads them together.
type lastGood struct {
	mu        sync.Mutex
	lines     map[string]statefile.Line // by the record's key; the zero Line if the snapshot has none
	requested map[string]bool
}

// get returns the zero Line until load has found the record's line.
func (g *lastGood) get(key string) statefile.Line {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requested[key] = true
	return g.lines[key]
}

// load reports whether there were new requests. It forgets the lines that were not requested,
// because a repaired item can change before it is damaged again.
func (g *lastGood) load(ctx context.Context, read kinds.ReadSaved) (hasLoaded bool, _ error) {
	maps.DeleteFunc(g.lines, func(key string, _ statefile.Line) bool { return !g.requested[key] })
	if read == nil || len(g.lines) == len(g.requested) {
		return false, nil
	}
	lines := make(map[string]statefile.Line)
	for key := range g.requested {
		lines[key] = g.lines[key]
	}
	err := read(ctx, "", func(l *statefile.Line) error {
		if key := recordKeyOf(l); g.requested[key] {
			lines[key] = *l
		}
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("cannot read the backup's version of a damaged image: %w", err)
	}
	g.lines = lines
	return true, nil
}

// recordKeyOf returns "" unless a line is a manifest or a tag with valid digests.
func recordKeyOf(l *statefile.Line) string {
	isInvalid := func(d digest.Digest) bool { return db.ValidateDigest(d) != nil }
	switch m, t := l.Manifest, l.Tag; {
	case m != nil && !isInvalid(m.Digest) && !slices.ContainsFunc(slices.Concat(m.Blobs, m.Children), isInvalid):
		return db.ManifestKey(m.Repository, m.Digest)
	case t != nil && (len(t.States) == 0 || !isInvalid(t.States[0].Digest)):
		return db.TagKey(t.Repository, t.Name)
	}
	return ""
}

// isDamaged reports whether a listed record is unreadable, or has vanished in the pending loss.
func (c *Table) isDamaged(e *format.ListEntry, rec *format.Record) bool {
	hasVanished := rec == nil && db.Announced(e).Time().Before(c.loss)
	return !e.Dropped() && (db.Damaged(rec) || hasVanished)
}

// keepManifest fills the item of a damaged manifest from its last good line.
func (s *repositoryScan) keepManifest(ctx context.Context, it *item) error {
	saved := s.lastGood.get(db.ManifestKey(s.name, digestOf(it.name)))
	m := saved.Manifest
	if m == nil {
		return nil
	}
	for _, d := range append([]digest.Digest{m.Digest}, m.Children...) {
		removed, err := s.wasRemoved(ctx, d, m.Version)
		if err != nil {
			return err
		}
		if removed {
			return nil
		}
	}
	_, references, _ := s.store.References(m.Content(), m.MediaType) // Need corrects wrong sizes.
	sizes := make(map[digest.Digest]int64)
	for _, ref := range references {
		sizes[ref.Digest] = ref.Size
	}
	var blobSizes []int64
	for _, blob := range m.Blobs {
		blobSizes = append(blobSizes, sizes[blob])
	}
	if err := s.needBlobs(ctx, it, m.Blobs, blobSizes); err != nil {
		return err
	}
	if err := s.setManifest(it, m); err != nil {
		return err
	}
	line, err := saved.Encode()
	it.details = &details{line: line, children: it.children}
	return err
}

// keepTag completes the readable fields of a damaged tag's line from its last good line.
func (s *repositoryScan) keepTag(ctx context.Context, line *statefile.Tag, e *format.ListEntry, tag *storedTag) error {
	saved := s.lastGood.get(db.TagKey(s.name, e.Name)).Tag
	if saved == nil {
		return nil
	}
	line.Immutable = cmp.Or(line.Immutable, saved.Immutable)
	if !s.isDamaged(e, tag.Record) || len(saved.States) == 0 {
		return nil
	}
	removed, err := s.wasRemoved(ctx, saved.States[0].Digest, saved.Version)
	if err != nil {
		return err
	}
	if removed {
		return nil
	}
	line.States = saved.States
	line.Deleted = nil
	line.TagTimes = saved.TagTimes
	return nil
}

// wasRemoved reports whether any readable data shows that a manifest is deleted, or was purged
// after the given time.
func (s *repositoryScan) wasRemoved(ctx context.Context, d digest.Digest, since format.Timestamp) (bool, error) {
	records, key := s.store.DB().Records(), db.ManifestKey(s.name, d)
	lists, err := records.ListAll(ctx, db.ManifestsList(s.name), db.PurgedList)
	if err != nil {
		return false, err
	}
	isListed := lists[0].Has(db.PackDigest(d))
	if purge, _ := lists[1].Get(key); !isListed || purge.Timestamp > since {
		return true, nil
	}
	rec, err := records.Read(ctx, key)
	return rec != nil && !db.Visible(rec) && !db.Damaged(rec), err
}
