package running

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running/runlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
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
	lookups, err := l.lookUp(ctx, list)
	if err != nil {
		return nil, err
	}
	covered := make(map[string]bool)
	for _, found := range lookups {
		if found.err != nil {
			return nil, found.err
		}
		if found.isPresent {
			continue
		}
		missing = append(missing, l.describe(found))
		if found.tag != nil {
			covered[Image{found.Repository, string(found.manifest)}.String()] = true
		}
	}
	return slices.DeleteFunc(missing, func(m Missing) bool { return covered[m.Image] }), nil
}

// lookup is the state of an image in the registry.
type lookup struct {
	Image
	isPresent bool
	err       error // why the image's tag cannot be parsed
	// The remaining fields describe a missing image.
	tag         *db.Tag        // nil for a digest
	manifest    digest.Digest  // for a tag, the digest to which it last pointed, or ""
	record      *format.Record // only the manifest's state and time; nil if it has no record
	wasAccepted bool           // the manifest's record is not that of a refused push
}

// lookUp reads the tags of the images in batches, and then the manifests that still matter.
func (l *List) lookUp(ctx context.Context, list []Image) ([]lookup, error) {
	lookups := make([]lookup, len(list))
	var pending []*lookup
	var keys []string
	for i, image := range list {
		tag, d := image.Split()
		lookups[i] = lookup{Image: image, manifest: d}
		if d == "" {
			pending = append(pending, &lookups[i])
			keys = append(keys, db.TagKey(image.Repository, tag))
		}
	}
	records := l.images.Records()
	err := records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		pending[i].setTag(rec)
		return nil
	})
	if err != nil {
		return nil, err
	}

	pending, keys = nil, nil
	for i := range lookups {
		if found := &lookups[i]; found.manifest != "" {
			pending = append(pending, found)
			keys = append(keys, db.ManifestKey(found.Repository, found.manifest))
		}
	}
	return lookups, records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		pending[i].setManifest(rec)
		return nil
	})
}

func (found *lookup) setTag(rec *format.Record) {
	t, err := db.ParseTag(found.Repository, found.Reference, rec)
	switch {
	case err != nil:
		found.err = err
	case t.Digest != "":
		found.isPresent = true
	default:
		found.tag = t
		found.manifest = runlist.LastDigest(t)
	}
}

func (found *lookup) setManifest(rec *format.Record) {
	found.isPresent = found.tag == nil && db.Visible(rec)
	if rec != nil && !found.isPresent {
		found.record = &format.Record{State: rec.State, Mtime: rec.Mtime}
		found.wasAccepted = rec.Attrs[db.AttrRefused] == nil
	}
}

// describe describes an image that is not present.
func (l *List) describe(found lookup) Missing {
	m := Missing{Image: found.String(), Existed: found.wasAccepted || l.hasExisted(found.Image)}
	if found.tag != nil && found.manifest != "" {
		m.Digest = found.manifest
		m.Deleted = found.tag.Set
		m.Existed = true
	}
	rec := found.record
	switch {
	case db.Restorable(rec):
		m.Deleted, m.Until = rec.Mtime.Time(), l.protectedUntil()
	case db.Visible(rec): // Only the tag was deleted.
		m.Until = l.protectedUntil()
	}
	m.Deleted, m.Until = m.Deleted.UTC().Truncate(time.Second), m.Until.UTC().Truncate(time.Second)
	return m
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
