package contents

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// describe returns the line that represents a manifest in the backup. It also returns the size of
// each blob that the line lists, as stated in the manifest. The line is nil if the manifest belongs
// to the pull-through cache, or if its content no longer exists. describe fails with ErrLost if the
// manifest is damaged.
func (c *Table) describe(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (*statefile.Manifest, []int64, error) {
	if isMirrored(d, rec) {
		return nil, nil, nil
	}
	if db.Damaged(rec) {
		return nil, nil, ErrLost
	}
	if !db.Visible(rec) && !db.Restorable(rec) {
		return nil, nil, nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, nil, ErrLost
	}
	content, err := c.store.DB().Content(ctx, rec)
	if err != nil {
		return nil, nil, err
	}
	_, references, err := c.store.References(content, m.MediaType)
	if err != nil || d.Algorithm().FromBytes(content) != d {
		return nil, nil, ErrLost
	}
	line := &statefile.Manifest{Repository: repository, Digest: d, MediaType: m.MediaType, ManifestTimes: images.ManifestTimesOf(m, rec)}
	line.SetContent(content)
	var sizes []int64
	for _, ref := range references {
		switch needed, err := c.isNeeded(ctx, repository, rec, ref); {
		case err != nil:
			return nil, nil, err
		case needed && ref.Manifest:
			line.Children = append(line.Children, ref.Digest)
		case needed:
			line.Blobs, sizes = append(line.Blobs, ref.Digest), append(sizes, ref.Size)
		}
	}
	return line, sizes, nil
}

// isNeeded reports whether restoring a manifest requires ref, one of the manifest's blobs or
// children. parent is the manifest's record. A reference that is allowed to be missing, such as a
// foreign layer, is required only if the repository has it.
func (c *Table) isNeeded(ctx context.Context, repository string, parent *format.Record, ref images.Reference) (bool, error) {
	switch {
	case db.ValidateDigest(ref.Digest) != nil:
		return false, nil
	case ref.Manifest:
		child, err := c.store.DB().Records().Read(ctx, db.ManifestKey(repository, ref.Digest))
		if images.IsLost(err) {
			return true, nil
		}
		exists := db.Visible(child) || db.Damaged(child) || db.Restorable(child) && db.Restorable(parent)
		return exists && !isMirrored(ref.Digest, child), err
	case ref.Optional || ref.Child:
		_, err := c.store.Blob(ctx, repository, ref.Digest)
		if errors.Is(err, images.ErrBlobUnknown) {
			return false, nil
		}
		return true, err
	}
	return true, nil
}

func isMirrored(d digest.Digest, rec *format.Record) bool {
	if rec == nil {
		return false
	}
	m, err := db.DescribeManifest(d, rec)
	return err == nil && m.Origin != ""
}
