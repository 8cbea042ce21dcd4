package running

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running/runlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// All returns each running tag and digest once, sorted by repository. It does no I/O.
func (l *List) All() []Image { return l.running("") }

// In returns each running tag and digest of one repository once. It does no I/O.
func (l *List) In(repository string) []Image { return l.running(repository + runlist.Separator) }

func (l *List) running(prefix string) (all []Image) {
	for e := range l.entries(prefix) {
		if e.Runs() {
			all = append(all, imageOf(e))
		}
	}
	return slices.Compact(all)
}

// Missing describes a running image that this registry lacks.
//
// It is an image that runs, but cannot be pulled because this registry lacks it.
type Missing struct {
	Image   string        `json:"image"`            // REPOSITORY:TAG or REPOSITORY@DIGEST
	Digest  digest.Digest `json:"digest,omitempty"` // the image to which a missing tag last pointed
	Deleted time.Time     `json:"deleted,omitzero"` // when the image was deleted, if that is known
	// The end of the restore period. It is absent if that has passed.
	//
	// Each report that lists the image extends the period.
	Until time.Time `json:"until,omitzero"`
	// Existed is true if the registry is known to have had the image.
	Existed bool `json:"-"`
}

// FindMissing returns the images in list that this registry lacks, in the same order. If list has
// both a deleted tag and the digest to which that tag last pointed, FindMissing returns only the
// tag, because restoring the tag also restores the manifest.
func (l *List) FindMissing(ctx context.Context, list []Image) (missing []Missing, err error) {
	results, manifests := make([]*Missing, len(list)), make([]digest.Digest, len(list))
	err = runlist.Concurrently(ctx, len(list), func(ctx context.Context, i int) (err error) {
		results[i], manifests[i], err = l.checkImage(ctx, list[i])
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
		if !runlist.IsDigest(image.Reference) {
			covered[Image{image.Repository, string(manifests[i])}.String()] = true
		}
	}
	return slices.DeleteFunc(missing, func(m Missing) bool { return covered[m.Image] }), nil
}

// checkImage returns nil if the image exists in the registry. For a missing image, it returns a
// description and the digest of the image's manifest. The digest of a missing tag is the one to
// which the tag last pointed, or "" if none is known.
func (l *List) checkImage(ctx context.Context, image Image) (*Missing, digest.Digest, error) {
	d := l.images.DB()
	m := &Missing{Image: image.String(), Existed: l.hasExisted(image)}
	manifest := digest.Digest(image.Reference)
	if !runlist.IsDigest(image.Reference) {
		t, err := d.ReadTag(ctx, image.Repository, image.Reference)
		if err != nil {
			return nil, "", err
		}
		if t.Digest != "" {
			return nil, "", nil
		}
		manifest = runlist.LastDigest(t)
		if manifest == "" {
			return m, "", nil
		}
		m.Digest = manifest
		m.Deleted = t.Set
		m.Existed = true
	}
	rec, err := d.Records().Read(ctx, db.ManifestKey(image.Repository, manifest))
	switch {
	case err != nil:
		return nil, "", err
	case db.Visible(rec) && runlist.IsDigest(image.Reference):
		return nil, "", nil
	case db.Restorable(rec):
		m.Deleted, m.Until = rec.Mtime.Time(), l.protectedUntil()
	case db.Visible(rec): // Only the tag was deleted.
		m.Until = l.protectedUntil()
	}
	if rec != nil && rec.Attrs[db.AttrRefused] == nil {
		m.Existed = true
	}
	m.Deleted, m.Until = m.Deleted.UTC().Truncate(time.Second), m.Until.UTC().Truncate(time.Second)
	return m, manifest, nil
}

// HasDigest reports whether an image is named by a digest that its repository has. A manifest that
// is restorable or unreadable counts.
func HasDigest(ctx context.Context, s *images.Store, image Image) (bool, error) {
	_, d := image.Split()
	if isValid := d != "" && image.check() == nil; !isValid {
		return false, nil
	}
	rec, err := s.Records().Read(ctx, db.ManifestKey(image.Repository, d))
	if kv.IsUnreadable(err) {
		return true, nil
	}
	return db.Visible(rec) || db.Restorable(rec) || db.Damaged(rec), err
}

// hasExisted reports whether a report of any environment has found the image in the registry.
func (l *List) hasExisted(image Image) bool {
	for e := range l.entries(image.Repository + runlist.Separator + image.Reference + runlist.Separator) {
		if e.Existed {
			return true
		}
	}
	return false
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

// WhereRuns returns the sorted environments that run an image or, if the reference has neither a
// tag nor a digest, any image of a repository.
func WhereRuns(ctx context.Context, s *images.Store, image images.ImageRef) ([]string, error) {
	l, err := Read(ctx, s)
	switch {
	case err != nil:
		return nil, err
	case image.Digest != "":
		return l.Affected(ctx, image.Repository, nil, image.Digest)
	case image.Tag != "":
		t, _ := s.Tag(ctx, image.Repository, image.Tag) // A tag that is not cached may still run.
		return l.Affected(ctx, image.Repository, []string{image.Tag}, t.Digest)
	}
	return l.WhereAny(image.Repository), nil
}
