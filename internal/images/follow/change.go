package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// change is a difference between a local tag and the source's.
type change struct {
	local *db.Tag         // read before to
	to    images.TagState // its Digest is "" if the source does not have the tag
	// regression is set if the source's state is older than the local one, as after the source
	// was restored from a backup.
	regression bool
	held       bool // it waits for confirmation
}

func (c *change) describe(deletions bool) string {
	switch {
	case c.to.Digest != "" && c.regression:
		return "the source has gone back to an older image, " + string(c.to.Digest)
	case c.to.Digest != "":
		return "the source has moved it to " + string(c.to.Digest)
	case c.regression && !deletions:
		return "the source has lost it; confirming keeps it here"
	case c.regression:
		return "the source has lost it; confirming deletes it here"
	}
	return "the source has deleted it"
}

// apply applies the changes of a repository that are not held. Attached tags come last, so
// that they are deleted with their image, and an undelete restores both.
func (f *Follower) apply(ctx context.Context, r *repository) (err error) {
	isAttached := func(c *change) int { return min(1, len(images.AttachedTo(c.local.Name))) }
	slices.SortStableFunc(r.changes, func(a, b *change) int { return isAttached(a) - isAttached(b) })
	r.changes = slices.DeleteFunc(r.changes, func(c *change) bool {
		var failed error
		switch {
		case c.held || c.to.Digest == "" && !f.opt.Deletions:
			return false // a lost tag stays planned, or the guard would forget its confirmation
		case c.to.Digest != "":
			failed = f.setTag(ctx, r, c)
		default:
			failed = f.deleteTag(ctx, r, c)
		}
		if failed != nil {
			err = cmp.Or(err, fmt.Errorf("tag %s: %w", c.local.Name, failed))
		}
		return true
	})
	return err
}

// setTag points a tag to an image that has been copied, unless the tag has changed meanwhile.
func (f *Follower) setTag(ctx context.Context, r *repository, c *change) error {
	m, err := f.store.Manifest(ctx, r.name, c.to.Digest)
	if err != nil {
		return err
	}
	_, err = f.store.PutManifest(ctx, r.name, images.PutManifest{
		Content: m.Content, MediaType: m.MediaType, Digest: m.Digest, Imported: true,
		Tags: []string{c.local.Name}, IfUnchanged: c.local, Pushed: c.to.Changed, By: f.actor,
	})
	if err == nil && f.opt.Changed != nil {
		f.opt.Changed(r.name, c.local.Name, m.Digest)
	}
	return err
}

// deleteTag deletes a tag if the source responds with MANIFEST_UNKNOWN for it. It also deletes
// the image if the source has done so, and nothing here refers to it.
func (f *Follower) deleteTag(ctx context.Context, r *repository, c *change) error {
	if deleted, err := f.source.isDeleted(ctx, r.offered.Name, c.local.Name); err != nil || !deleted {
		return cmp.Or(err, errors.New("the source does not list it, but still serves it"))
	}
	d := c.local.Digest
	withImage, err := f.source.isDeleted(ctx, r.offered.Name, string(d))
	if err != nil {
		return err
	}
	if err := f.store.DeleteUnchangedTag(ctx, r.name, c.local, f.actor); err != nil && !errors.Is(err, images.ErrTagUnknown) {
		return err
	}
	if r.tags--; f.opt.Changed != nil {
		f.opt.Changed(r.name, c.local.Name, "")
	}
	rec, err := f.store.DB().Records().Read(ctx, db.ManifestKey(r.name, d))
	if err != nil || !withImage || !db.Visible(rec) {
		return err
	}
	ctx, cancel := f.store.DB().DetachFreeing(ctx)
	defer cancel()
	if err := f.store.DeleteUntagged(ctx, r.name, d, rec, f.actor); !errors.As(err, new(*images.InUseError)) {
		return err
	}
	return nil
}
