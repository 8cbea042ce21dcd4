package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// CurrentTags returns the tags that point to a manifest.
func (s *Store) CurrentTags(ctx context.Context, repository string, d digest.Digest) ([]string, error) {
	return s.db.CurrentTags(ctx, repository, d)
}

// SelectedTags is like CurrentTags, but reads only the tags whose names are selected.
func (s *Store) SelectedTags(ctx context.Context, repository string, d digest.Digest, isSelected func(tag string) bool) ([]string, error) {
	return s.db.SelectedTags(ctx, repository, d, isSelected)
}

// Tags returns up to n tags that sort after the given name, in byte order. The result more is true
// if further tags follow. Tags fails with ErrNameUnknown if the repository has neither manifests
// nor tags.
func (s *Store) Tags(ctx context.Context, repository, after string, n int) (page []string, more bool, err error) {
	list, err := s.records.List(ctx, db.TagsList(repository))
	if err != nil {
		return nil, false, err
	}
	if list.Len() == 0 {
		manifests, err := s.records.List(ctx, db.ManifestsList(repository))
		if err != nil {
			return nil, false, err
		}
		if manifests.Len() == 0 {
			return nil, false, fmt.Errorf("%s: %w", repository, ErrNameUnknown)
		}
	}
	page, more = list.Names(after, n)
	return page, more, nil
}

// Repositories returns up to n repositories that sort after the given name, in byte order.
func (s *Store) Repositories(ctx context.Context, after string, n int) (page []string, more bool, err error) {
	list, err := s.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, false, err
	}
	page, more = list.Names(after, n)
	return page, more, nil
}

// IsUnused reports whether the registry has never had a repository. The result stays false after
// all repositories are deleted, because each deletion leaves an entry in the catalog.
func (s *Store) IsUnused(ctx context.Context) (bool, error) {
	list, err := s.records.SalvageList(ctx, db.CatalogList)
	return list.Empty(), err
}

// referrersPageBytes is the size of the stored descriptors after which a page of referrers ends.
const referrersPageBytes = 4 << 20

var errPageFull = errors.New("the page is full")

// Referrers returns one page of up to n manifests whose subject is d. The page starts after the
// given digest, and ends early once it exceeds 4 MiB. If artifactType is not "", only manifests of
// that type are returned. The list is empty for an unknown subject or repository. Each descriptor
// costs one read.
func (s *Store) Referrers(
	ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int,
) (page []v1.Descriptor, more bool, err error) {
	page = []v1.Descriptor{}
	size := 0
	wanted := func(t string) bool { return artifactType == "" || t == artifactType }
	more, err = s.eachReferrer(ctx, repository, d, after, n, wanted, func(x v1.Descriptor, rec *format.Record) (err error) {
		if size > referrersPageBytes {
			return errPageFull
		}
		size += len(rec.Attrs[db.AttrManifest])
		x.Annotations, err = db.Annotations[map[string]string](rec)
		page = append(page, x)
		return err
	})
	if errors.Is(err, errPageFull) {
		return page, true, nil
	}
	return page, more, err
}

// Referrer is the summary of an attached manifest. Its texts are limited by db.Abridge.
type Referrer struct {
	Digest       digest.Digest
	Size         int64 // in bytes
	ArtifactType string
	Created      string // the annotation with the creation time, or ""
}

// ReferrerSummaries is like Referrers, but its page never ends early. It returns the manifests
// whose artifact type satisfies wanted. The others cost no reads, and do not count toward n.
func (s *Store) ReferrerSummaries(
	ctx context.Context, repository string, d, after digest.Digest, n int, wanted func(artifactType string) bool,
) (page []Referrer, more bool, err error) {
	type annotations struct {
		Created string `json:"org.opencontainers.image.created"`
	}
	more, err = s.eachReferrer(ctx, repository, d, after, n, wanted, func(x v1.Descriptor, rec *format.Record) error {
		a, err := db.Annotations[annotations](rec)
		page = append(page, Referrer{Digest: x.Digest, Size: x.Size, ArtifactType: db.Abridge(x.ArtifactType), Created: db.Abridge(a.Created)})
		return err
	})
	return page, more, err
}

// eachReferrer calls f for each existing manifest in a page of referrers. The descriptor has no
// annotations.
func (s *Store) eachReferrer(
	ctx context.Context, repository string, d, after digest.Digest, n int,
	wanted func(artifactType string) bool, f func(v1.Descriptor, *format.Record) error,
) (more bool, err error) {
	if err := CheckDigest(d); err != nil {
		return false, err
	}
	list, err := s.records.List(ctx, db.ReferrersList(repository, d))
	if err != nil {
		return false, err
	}
	from := ""
	if after != "" {
		from = db.PackDigest(after)
	}
	entries, more := list.Page(from, n, func(e format.ListEntry) bool { return wanted(string(e.Value)) })
	var digests []string
	for _, e := range entries {
		if referrer, err := db.UnpackDigest(e.Name); err == nil { // Only a newer release can decode the others.
			digests = append(digests, string(referrer))
		}
	}
	key := func(referrer string) string { return db.ManifestKey(repository, digest.Digest(referrer)) }
	return more, s.eachRecord(ctx, digests, key, func(referrer string, rec *format.Record) error {
		if !db.Visible(rec) {
			return nil
		}
		m, err := db.DescribeManifest(digest.Digest(referrer), rec)
		if err != nil {
			return err
		}
		return f(v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size, ArtifactType: m.ArtifactType}, rec)
	})
}
