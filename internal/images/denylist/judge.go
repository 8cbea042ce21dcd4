package denylist

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Source reads the content of a repository. Its methods return nil without an error if the content
// is missing or damaged, and an error if a retry may help.
type Source interface {
	// Manifest returns a live or restorable manifest.
	Manifest(ctx context.Context, repository string, d digest.Digest) (*db.Manifest, error)
	// Fingerprints returns those of a configuration.
	Fingerprints(ctx context.Context, repository string, config v1.Descriptor) (*Fingerprints, error)
}

// Judge decides which entries of a List cover a manifest. It reads configurations and platforms
// only while an entry has a fingerprint. An error means that the verdict is unknown, and comes with
// a nil entry.
type Judge struct {
	List   *List
	Source Source
}

// maxPlatformReads limits the work for one index, including its nested indexes. Further platforms
// are judged by their digests.
const maxPlatformReads = 1000

// OfManifest returns the entry that refuses a manifest, or nil. An index is also refused if it
// lists platforms, and all of them are refused.
func (j Judge) OfManifest(ctx context.Context, p Place, m *db.Manifest) (*Entry, error) {
	if e, isDecided := j.List.byDigestAlone(p, m.Digest); isDecided {
		return e, nil
	}
	return (&judgment{Judge: j, place: p}).manifest(ctx, m)
}

// OfDigest is like OfManifest, but reads the manifest. If that is not stored, or d is "", it judges
// only the place and the digest.
func (j Judge) OfDigest(ctx context.Context, p Place, d digest.Digest) (*Entry, error) {
	return (&judgment{Judge: j, place: p}).digest(ctx, d)
}

// OfManifestOrPlatform is like OfManifest. For an index that is served, it returns the entry that
// refuses one of its platforms instead, and sets isPartial.
func (j Judge) OfManifestOrPlatform(ctx context.Context, p Place, m *db.Manifest) (e *Entry, isPartial bool, err error) {
	e, err = j.OfManifest(ctx, p, m)
	if err != nil {
		return nil, false, err
	}
	if e != nil || j.List.IsEmpty() || !db.IsIndex(m.MediaType) {
		return e, false, nil
	}
	run := &judgment{Judge: j, place: p}
	for _, d := range Platforms(m.Document()) {
		e, err := run.platform(ctx, d)
		if err != nil {
			return nil, false, err
		}
		if e != nil {
			return e, true, nil
		}
	}
	return nil, false, nil
}

// Covering returns all entries that cover the manifest d itself, and ignores the platforms of an
// index. After an error, it returns the entries that it has found so far.
func (j Judge) Covering(ctx context.Context, p Place, d digest.Digest) ([]*Entry, error) {
	l := j.List
	named := l.naming(p, identity{digests: []digest.Digest{d}})
	if l.IsEmpty() || l.isUnlisted(d) {
		return named, nil
	}
	m, err := j.Source.Manifest(ctx, p.Repository, d)
	if m == nil {
		return named, err
	}
	return j.CoveringManifest(ctx, p, m)
}

// CoveringManifest is like Covering, for a manifest that need not be stored.
func (j Judge) CoveringManifest(ctx context.Context, p Place, m *db.Manifest) ([]*Entry, error) {
	l := j.List
	if l.IsEmpty() {
		return nil, nil
	}
	doc := m.Document()
	id := l.identify(m, doc)
	entries := l.naming(p, id)
	matches, err := j.byFingerprints(ctx, p, id, doc)
	for _, e := range matches {
		if !slices.Contains(entries, e) {
			entries = append(entries, e)
		}
	}
	return entries, err
}

// byFingerprints returns the entries that have a fingerprint of a manifest. If there are none, it
// notes an unlisted image or artifact.
func (j Judge) byFingerprints(ctx context.Context, p Place, id identity, doc *db.Document) ([]*Entry, error) {
	l := j.List
	if doc.IsIndex() {
		return nil, nil
	}
	if l.HasFingerprints() {
		if entries := l.copies[ArtifactFingerprint(doc)]; entries != nil {
			return entries, nil
		}
	}
	if l.needsConfigs() && doc.Config != nil && doc.Config.Digest != v1.DescriptorEmptyJSON.Digest {
		f, err := j.Source.Fingerprints(ctx, p.Repository, *doc.Config)
		if f == nil { // The configuration may arrive or be repaired later.
			return nil, err
		}
		if entries := l.matching(f); entries != nil {
			return entries, nil
		}
	}
	l.noteIfUnlisted(id)
	return nil, nil
}

// judgment is the state of one call of a Judge.
type judgment struct {
	Judge
	place         Place
	platformReads int
}

func (j *judgment) digest(ctx context.Context, d digest.Digest) (*Entry, error) {
	if e, isDecided := j.List.byDigestAlone(j.place, d); isDecided {
		return e, nil
	}
	m, err := j.Source.Manifest(ctx, j.place.Repository, d)
	if m == nil {
		return nil, err
	}
	return j.manifest(ctx, m)
}

func (j *judgment) manifest(ctx context.Context, m *db.Manifest) (*Entry, error) {
	doc := m.Document()
	id := j.List.identify(m, doc)
	if entries := j.List.naming(j.place, id); len(entries) > 0 {
		return entries[0], nil
	}
	if doc.IsIndex() {
		return j.index(ctx, id, Platforms(doc))
	}
	entries, err := j.byFingerprints(ctx, j.place, id, doc)
	if len(entries) == 0 {
		return nil, err
	}
	return entries[0], nil
}

// index returns the entry that refuses the first platform, if all platforms are refused.
func (j *judgment) index(ctx context.Context, id identity, platforms []digest.Digest) (*Entry, error) {
	l := j.List
	isServedEverywhere := func(platform digest.Digest) bool {
		return l.isUnlisted(platform) || (!l.HasFingerprints() && l.byDigest[platform] == nil)
	}
	if len(platforms) == 0 || slices.ContainsFunc(platforms, isServedEverywhere) {
		l.noteIfUnlisted(id)
		return nil, nil
	}
	var first *Entry
	var failure error
	for _, d := range platforms {
		e, err := j.platform(ctx, d)
		if e == nil && err == nil {
			return nil, nil
		}
		first = cmp.Or(first, e)
		failure = cmp.Or(failure, err)
	}
	if failure != nil {
		return nil, failure
	}
	return first, nil
}

func (j *judgment) platform(ctx context.Context, d digest.Digest) (*Entry, error) {
	if e := j.List.OfName(j.place, d); e != nil || !j.List.HasFingerprints() || j.platformReads == maxPlatformReads {
		return e, nil
	}
	j.platformReads++
	return j.digest(ctx, d)
}

// Platforms returns the manifests that an index lists, except for BuildKit's attestations.
func Platforms(index *db.Document) (platforms []digest.Digest) {
	for _, d := range index.Manifests {
		if db.IsManifestType(d.MediaType) && !ociindex.IsAttestation(d) {
			platforms = append(platforms, d.Digest)
		}
	}
	return platforms
}
