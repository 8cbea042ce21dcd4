package images

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// tagsDeletedWith returns the tags that were deleted with a manifest and have not been set again
// since.
func (u *undeletion) tagsDeletedWith(ctx context.Context, d digest.Digest, rec *format.Record) (tags []*db.Tag, err error) {
	names, err := u.db.TagsEverSet(ctx, u.request.Repository, d)
	if err != nil {
		return nil, err
	}
	ever, err := u.ReadTags(ctx, u.request.Repository, names)
	if err != nil {
		return nil, err
	}
	for _, t := range ever {
		if before, ok := t.DeletedWith(d, rec); ok && before == d {
			tags = append(tags, t)
		}
	}
	return tags, nil
}

// DeletedTags returns the tags that were deleted together with the manifest d and have not been set
// again since. The result includes the manifest's attached tags.
func (s *Store) DeletedTags(ctx context.Context, repository string, d digest.Digest) (names []string, err error) {
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return nil, err
	}
	if !db.Restorable(rec) {
		return nil, nil
	}
	u := &undeletion{Store: s, request: Undelete{Repository: repository}}
	tags, err := u.tagsDeletedWith(ctx, d, rec)
	if err != nil {
		return nil, err
	}
	for _, name := range AttachedTags(d) {
		t, err := s.db.ReadTag(ctx, repository, name)
		if err != nil {
			return nil, err
		}
		if _, ok := t.DeletedWith(d, rec); ok {
			tags = append(tags, t)
		}
	}
	for _, t := range tags {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
