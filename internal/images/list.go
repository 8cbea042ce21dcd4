package images

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// CurrentTags returns the tags that point to a manifest.
func (s *Store) CurrentTags(ctx context.Context, repository string, d digest.Digest) ([]string, error) {
	return s.db.CurrentTags(ctx, repository, d)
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
	list, err := s.records.List(ctx, db.CatalogList)
	return list.Empty(), err
}

// Referrers returns one page of up to n manifests whose subject is d. The page starts after the
// given digest. If artifactType is not "", only manifests of that type are returned. The list is
// empty for an unknown subject or repository. Each descriptor costs one read.
func (s *Store) Referrers(
	ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int,
) (page []v1.Descriptor, more bool, err error) {
	return s.ReferrersFunc(ctx, repository, d, after, n, func(t string) bool { return artifactType == "" || t == artifactType })
}

// ReferrersFunc is like Referrers, but returns the manifests whose artifact type satisfies wanted.
// The others cost no reads, and do not count toward n.
func (s *Store) ReferrersFunc(
	ctx context.Context, repository string, d, after digest.Digest, n int, wanted func(artifactType string) bool,
) (page []v1.Descriptor, more bool, err error) {
	if err := CheckDigest(d); err != nil {
		return nil, false, err
	}
	list, err := s.records.List(ctx, db.ReferrersList(repository, d))
	if err != nil {
		return nil, false, err
	}
	from := ""
	if after != "" {
		from = db.PackDigest(after)
	}
	entries, more := list.Page(from, n, func(e format.ListEntry) bool { return wanted(string(e.Value)) })
	found := make([]*v1.Descriptor, len(entries))
	var g errgroup.Group
	g.SetLimit(64)
	for i, e := range entries {
		g.Go(func() (err error) {
			found[i], err = s.referrer(ctx, repository, e)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, false, err
	}
	page = make([]v1.Descriptor, 0, len(found))
	for _, x := range found {
		if x != nil {
			page = append(page, *x)
		}
	}
	return page, more, nil
}

// referrer returns the descriptor for the entry e of a list of referrers. It returns nil if the
// entry's manifest does not exist.
func (s *Store) referrer(ctx context.Context, repository string, e format.ListEntry) (*v1.Descriptor, error) {
	d, err := db.UnpackDigest(e.Name)
	if err != nil {
		return nil, nil //nolint:nilerr // skip an entry that only a newer release can decode
	}
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil || !db.Visible(rec) {
		return nil, err
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	return &v1.Descriptor{
		MediaType: m.MediaType, Digest: d, Size: m.Size, ArtifactType: m.ArtifactType, Annotations: m.Annotations,
	}, nil
}
