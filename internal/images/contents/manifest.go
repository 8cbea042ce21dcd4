package contents

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func (s *repositoryScan) readManifests(ctx context.Context, batch []unread) error {
	keys := make([]string, len(batch))
	for i, u := range batch {
		keys[i] = db.ManifestKey(s.name, digestOf(u.name))
	}
	return s.eachManifest(ctx, keys, func(ctx context.Context, i int, rec *format.Record) error {
		return s.fillManifest(ctx, batch[i].item, &batch[i].entry, rec)
	})
}

// fillManifest fills a new item from a manifest's record. e is the manifest's entry in the
// repository's list of manifests, or nil if the list lacks it.
func (s *repositoryScan) fillManifest(ctx context.Context, it *item, e *format.ListEntry, rec *format.Record) (err error) {
	d := digestOf(it.name)
	var line *statefile.Manifest
	var sizes []int64
	if e == nil || !db.Restorable(rec) {
		line, sizes, err = s.describe(ctx, s.name, d, rec)
	}
	hasVanished := rec == nil && e != nil && s.isDamaged(e, rec)
	if isLost(err) || hasVanished {
		s.report(damagedManifest(d))
		return s.keepManifest(ctx, it)
	}
	if e != nil {
		it.entryHash = settledHash(e, rec)
	}
	if line == nil {
		it.set(isCached, isMirrored(d, rec))
		return err
	}
	if err := s.needBlobs(ctx, it, line.Blobs, sizes); err != nil {
		return err
	}
	return s.setManifest(it, line)
}

func damagedManifest(d digest.Digest) images.Problem {
	return images.Problem{Digest: d, Reason: "the manifest is damaged; run repair, and then push the image again, or delete it"}
}

// needBlobs passes a manifest's blobs to Options.Need.
func (s *repositoryScan) needBlobs(ctx context.Context, it *item, blobs []digest.Digest, sizes []int64) error {
	for i, blob := range blobs {
		if err := s.opt.Need(ctx, blob, sizes[i]); errors.Is(err, ErrLost) {
			remedy := "run repair, and then push the image again, or delete it"
			if errors.Is(err, ErrObjectLost) {
				remedy = `copy the object back, and run "bucket sync"; if there is no copy, push the image again, or delete it`
			}
			s.report(images.Problem{Digest: digestOf(it.name), Reason: fmt.Sprintf("its blob %s is %v; %s", blob, err, remedy)})
			it.entryHash = mustReread
		} else if err != nil {
			return err
		}
	}
	return nil
}

// describe returns the line that represents a manifest in the backup. It also returns the size of
// each blob that the line lists, as stated in the manifest. The line is nil if the manifest belongs
// to the pull-through cache, or if its content no longer exists. describe fails with ErrLost if the
// manifest is damaged.
func (c *Table) describe(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (*statefile.Manifest, []int64, error) {
	if !db.Visible(rec) && !db.Restorable(rec) && !db.Damaged(rec) {
		return nil, nil, nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err == nil && m.Origin != "" {
		return nil, nil, nil
	}
	if err != nil || db.Damaged(rec) {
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
