package mirror

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// maxAbsences is the most absences that one image can have: four attached tags, and its
	// referrers.
	maxAbsences = 5
	// refutedTTL is how long a process ignores an absence that it could not remove.
	refutedTTL = 365 * 24 * time.Hour
)

// referrersOf returns the name of the absence of an image's referrers. Other absences have the name
// of an attached tag.
func referrersOf(d digest.Digest) string { return images.DigestTag(d) + ".referrers" }

// subjectOf returns the image that an absence belongs to.
func subjectOf(name string) digest.Digest {
	digestTag, _, _ := strings.Cut(name, ".")
	return images.AttachedTo(digestTag)
}

// ignoreAbsences is a context key. It marks a request that must fail if upstream fails.
type ignoreAbsences struct{}

// isAbsent reports whether upstream's last answer was that it does not have an attachment.
func (m *Mirror) isAbsent(ctx context.Context, repository, name string) bool {
	if _, isRefuted := m.refuted.Get(repository + ":" + name); isRefuted || ctx.Value(ignoreAbsences{}) != nil {
		return false
	}
	list, err := m.Records().List(ctx, db.AbsentList(m.cache.name(repository)))
	return err == nil && list.Has(name)
}

// isAbsentTag is like isAbsent, but accepts any tag.
func (m *Mirror) isAbsentTag(ctx context.Context, repository, tag string) bool {
	return images.AttachedTo(tag) != "" && m.isAbsent(ctx, repository, tag)
}

// recordAnswer stores whether upstream has an attachment.
func (m *Mirror) recordAnswer(ctx context.Context, repository, name string, exists bool) {
	key := repository + ":" + name
	if exists {
		m.refuted.Put(key, struct{}{}, refutedTTL)
	} else {
		m.refuted.Remove(key)
	}
	if m.opt.ReadOnly || m.cache.check(ctx) != nil {
		return
	}
	if err := m.cache.setAbsent(ctx, repository, name, !exists); err != nil {
		m.opt.Logger.Debug("cannot record whether an image has signatures", "repository", repository, "error", err)
		return
	}
	m.refuted.Remove(key)
}

// recordTagAnswer records the outcome err of fetching a tag, if it is an attached tag. It returns
// the error for the client.
func (m *Mirror) recordTagAnswer(ctx context.Context, repository, tag string, err error) error {
	if images.AttachedTo(tag) == "" {
		return err
	}
	if errors.Is(err, remote.ErrProxyNotFound) {
		// Such a 404 is upstream's own answer only if upstream serves the image.
		if _, imageErr := m.upstreamDigest(ctx, repository, string(subjectOf(tag))); imageErr != nil {
			return m.notARegistry()
		}
	}
	switch {
	case errors.Is(err, remote.ErrNotFound):
		m.recordAnswer(ctx, repository, tag, false)
	case err == nil, errors.Is(err, images.ErrDenied), m.refusalIn(ctx, repository, err) != nil:
		m.recordAnswer(ctx, repository, tag, true)
	}
	return err
}

// setAbsent adds or removes an absence. Only cached images have absences, so that clients cannot
// fill the list.
func (s cache) setAbsent(ctx context.Context, repository, name string, isAbsent bool) error {
	records := s.store.Records()
	key := db.AbsentList(s.name(repository))
	absences, err := records.List(ctx, key)
	if err != nil {
		return err
	}
	if absences.Has(name) == isAbsent {
		return nil
	}
	if !isAbsent {
		old, _ := absences.Get(name)
		return records.Append(ctx, key, format.Drop(name, old.Timestamp))
	}
	manifests, err := records.List(ctx, db.ManifestsList(s.name(repository)))
	if err != nil {
		return err
	}
	if !manifests.Has(db.PackDigest(subjectOf(name))) {
		return nil
	}
	entries := []format.ListEntry{format.Add(name, records.Now())}
	if absences.Len() >= maxAbsences*manifests.Len() {
		entries = append(entries, dropOrphans(absences, manifests)...)
	}
	return records.Append(ctx, key, entries...)
}

// dropOrphans returns a batch of tombstones for the absences of images that have left the cache.
func dropOrphans(absences, manifests *store.List) (drops []format.ListEntry) {
	isOrphan := func(e format.ListEntry) bool { return !manifests.Has(db.PackDigest(subjectOf(e.Name))) }
	orphans, _ := absences.Page("", db.MaxAppendEntries, isOrphan)
	for _, e := range orphans {
		drops = append(drops, format.Drop(e.Name, e.Timestamp))
	}
	return drops
}
