package running

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// All returns each running tag and digest once, sorted by repository. It does no I/O.
func (l *List) All() (all []Image) {
	for e := range l.entries("") {
		if e.runs() {
			all = append(all, Image{e.repository, e.reference})
		}
	}
	return slices.Compact(all)
}

// Missing is an image that runs, but cannot be pulled because this registry lacks it.
type Missing struct {
	Image string `json:"image"` // REPOSITORY:TAG or REPOSITORY@DIGEST
	// Deleted is when the image was deleted, or zero if that is unknown.
	Deleted time.Time `json:"deleted,omitzero"`
	// Until is the time until which "undelete" works, or zero if the image cannot be restored.
	Until time.Time `json:"until,omitzero"`
}

// FindMissing returns the images in list that this registry lacks, in the same order. If list has
// both a deleted tag and the digest to which that tag last pointed, FindMissing returns only the
// tag, because restoring the tag also restores the manifest.
func FindMissing(ctx context.Context, s *images.Store, list []Image) (missing []Missing, err error) {
	results, manifests := make([]*Missing, len(list)), make([]digest.Digest, len(list))
	err = concurrently(ctx, len(list), func(ctx context.Context, i int) (err error) {
		results[i], manifests[i], err = checkImage(ctx, s.DB(), list[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	covered := make(map[string]bool)
	for i, image := range list {
		if results[i] == nil {
			continue
		}
		missing = append(missing, *results[i])
		if !isDigest(image.Reference) {
			covered[Image{image.Repository, string(manifests[i])}.String()] = true
		}
	}
	return slices.DeleteFunc(missing, func(m Missing) bool { return covered[m.Image] }), nil
}

// checkImage returns nil if the image exists in the registry. For a missing image, it returns a
// description and the digest of the image's manifest. The digest of a missing tag is the one to
// which the tag last pointed, or "" if none is known.
func checkImage(ctx context.Context, d *db.DB, image Image) (*Missing, digest.Digest, error) {
	m, manifest := &Missing{Image: image.String()}, digest.Digest(image.Reference)
	if !isDigest(image.Reference) {
		t, err := d.ReadTag(ctx, image.Repository, image.Reference)
		if err != nil || t.Digest != "" {
			return nil, "", err
		}
		manifest = lastDigest(t)
		if manifest == "" {
			return m, "", nil
		}
		m.Deleted = t.Set
	}
	rec, err := d.Records().Read(ctx, db.ManifestKey(image.Repository, manifest))
	switch {
	case err != nil, db.Visible(rec) && isDigest(image.Reference):
		return nil, "", err
	case db.Restorable(rec):
		m.Deleted, m.Until = rec.Mtime.Time(), d.RestorableUntil(rec)
	case db.Visible(rec): // Only the tag was deleted.
		m.Until = m.Deleted.Add(d.Options().Grace)
	}
	if m.Until.Before(d.Options().Now()) {
		m.Until = time.Time{}
	}
	m.Deleted, m.Until = m.Deleted.UTC().Truncate(time.Second), m.Until.UTC().Truncate(time.Second)
	return m, manifest, nil
}

// Affected returns the sorted environments that would lose a running image if the given tags and
// the manifest d were deleted. d is "" if only tags are to be deleted.
func (l *List) Affected(ctx context.Context, repository string, tags []string, d digest.Digest) (environments []string, err error) {
	if d != "" {
		running, err := l.Images(ctx, repository)
		if err != nil {
			return nil, err
		}
		environments = running[d]
	}
	for _, tag := range tags {
		environments = append(environments, l.Where(repository, tag)...)
	}
	slices.Sort(environments)
	return slices.Compact(environments), nil
}
