package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// restoresPerSync is how many manifests of a repository are restored with one sync.
const restoresPerSync = 64

// restoreRepository restores everything that the last removal of the repository deleted.
func (u *undeletion) restoreRepository(ctx context.Context) error {
	if u.removal == nil {
		return fmt.Errorf("%s: %w: the repository was not removed, or was removed too long ago; specify a tag or digest", u.request.Repository, ErrNotDeleted)
	}
	list, err := u.records.List(ctx, u.removal.ManifestsList(u.request.Repository))
	if err != nil {
		return err
	}
	var late error
	lost := 0
	restore := func(ctx context.Context, batch []format.ListEntry) error {
		for _, e := range batch {
			d, err := db.UnpackDigest(e.Name)
			if err != nil {
				continue // skip an entry that only a newer release can decode
			}
			err = u.restoreManifest(ctx, d)
			if err == nil && !u.restored[d] {
				err = u.restoreRemainingTags(ctx, d)
			}
			switch {
			case errors.Is(err, ErrTooLate):
				lost++
				late = cmp.Or(late, err)
			case err != nil:
				return err
			}
		}
		return nil
	}
	for batch := range slices.Chunk(slices.Collect(list.ByAge()), restoresPerSync) {
		if err := u.records.ShareSync(ctx, func(ctx context.Context) error { return restore(ctx, batch) }); err != nil {
			return err
		}
	}
	switch {
	case late != nil:
		return fmt.Errorf("%d manifests of %s cannot be restored; the first is %w", lost, u.request.Repository, late)
	case len(u.result.Manifests)+len(u.result.Tags) == 0:
		return fmt.Errorf("%s: %w: all of its images still exist", u.request.Repository, ErrNotDeleted)
	}
	return nil
}

// restoreRemainingTags restores the tags that the removal has deleted with a manifest that exists
// again, whether an undelete or a push has brought it back.
func (u *undeletion) restoreRemainingTags(ctx context.Context, d digest.Digest) error {
	repository := u.request.Repository
	rec, err := u.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) {
		return nil
	}
	names, err := u.db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return err
	}
	tags, err := u.ReadTags(ctx, repository, names)
	if err != nil {
		return err
	}
	remaining := slices.DeleteFunc(tags, func(t *db.Tag) bool {
		return !wentWith(t, d) || !u.removal.Includes(t.Record)
	})
	return u.restoreManifest(ctx, d, remaining...)
}
