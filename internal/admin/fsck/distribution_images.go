package fsck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// isMissing reports whether an error means that a file is permanently unreadable. Quarantined files
// count as missing.
func isMissing(err error) bool {
	return errors.Is(err, driverfs.ErrNotExist) || errors.Is(err, driverfs.ErrUnfinished) || errors.Is(err, driverfs.ErrQuarantined)
}

// checkDistributionImages checks the tags and manifests that CNCF Distribution has stored through
// the storage driver, and everything that they refer to.
func (r *run) checkDistributionImages(ctx context.Context) error {
	err := r.files.Walk(ctx, distpath.Repositories, r.state.Path, func(p string, e driverfs.Entry) error {
		at := distpath.Parse(p)
		isDir := e.Kind == format.KindDir
		switch base := path.Base(p); {
		case isDir && (base == distpath.Layers || base == distpath.Uploads):
			return fs.SkipDir
		case isDir && at.Kind == distpath.Tag:
			if err := r.checkDistributionTag(ctx, at.Repository, at.Tag, p); err != nil {
				return err
			}
			r.state.Path = p
			return fs.SkipDir
		case at.Kind != distpath.Manifest || !at.File:
			return nil
		}
		if err := r.checkDistributionManifest(ctx, at.Repository, at.Digest, p); err != nil {
			return err
		}
		r.state.Path = p
		r.advance(1)
		return r.save()
	})
	if isMissing(err) { // Distribution has stored no repositories
		return nil
	}
	return err
}

// exists reports whether a file is readable, and returns its size.
func (r *run) exists(ctx context.Context, p string) (size int64, there bool, err error) {
	if err := r.throttle(ctx, 1<<10); err != nil {
		return 0, false, err
	}
	info, err := r.files.Stat(ctx, p)
	if isMissing(err) || err == nil && (info.Open || info.Quarantined) {
		return 0, false, nil
	}
	return info.Size, err == nil, err
}

// linkContent returns the content of a link whose path names its target, and nil for other files. A
// link with another algorithm than SHA-256 may be an alias, which contains the blob's SHA-256.
func (r *run) linkContent(ctx context.Context, p string) ([]byte, error) {
	named, isLink := distpath.LinkDigest(p)
	target, isValid := distpath.ParseDigest(named.String())
	if !isLink || !isValid {
		return nil, nil
	}
	if target.Algorithm == "sha256" {
		return []byte(target.String()), nil
	}
	_, hasBlob, err := r.exists(ctx, distpath.BlobData(target))
	if !hasBlob {
		return nil, err
	}
	return []byte(target.String()), nil
}

func (r *run) checkDistributionTag(ctx context.Context, repository, tag, dir string) error {
	name := repository + ":" + tag
	b, err := r.files.Get(ctx, distpath.TagLink(repository, tag))
	if isMissing(err) {
		young, err := r.isRecentTag(ctx, dir)
		if err != nil {
			return err
		}
		if young {
			return nil
		}
		r.report(check.Finding{Problem: check.TagWithoutManifest, Path: name, Detail: "listed, but points to nothing",
			Remedy: "push the tag again, or delete it"})
		return nil
	}
	if err != nil {
		return err
	}
	dgst, ok := distpath.ParseDigest(string(b))
	if !ok {
		r.report(check.Finding{Problem: check.TagWithoutManifest, Path: name, Detail: fmt.Sprintf("it points to %q", b), Remedy: "push the tag again"})
		return nil
	}
	link := distpath.ManifestLink(repository, dgst)
	_, there, err := r.exists(ctx, link)
	if err != nil {
		return err
	}
	if there {
		return nil
	}
	// A tag that has been deleted or changed concurrently is not a finding.
	again, err := r.files.Get(ctx, distpath.TagLink(repository, tag))
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if string(again) != string(b) {
		return nil
	}
	r.report(check.Finding{Problem: check.TagWithoutManifest, Path: name, Detail: "manifest " + dgst.String() + " is not in the repository", Remedy: "push the tag again, or delete it"})
	return nil
}

// isRecentTag reports whether the directory of a tag in Distribution's file layout is changing: a
// push may still be writing to it, or it has just been deleted.
func (r *run) isRecentTag(ctx context.Context, dir string) (bool, error) {
	empty, young := true, false
	err := r.files.Walk(ctx, dir, "", func(_ string, e driverfs.Entry) error {
		if e.Kind != format.KindDir {
			empty = false
			young = young || r.opt.Now().Sub(e.Mtime.Time()) < r.opt.Grace
		}
		return nil
	})
	if isMissing(err) {
		return true, nil
	}
	if err != nil {
		return young, err
	}
	if !empty {
		return young, nil
	}
	// An empty directory has no timestamp that would show its age. Wait and check again, because a
	// push never leaves a directory empty for long.
	if err := sleep.For(ctx, emptyDirTimeout); err != nil {
		return false, err
	}
	list, err := r.files.List(ctx, dir)
	if isMissing(err) {
		return true, nil
	}
	return len(list) > 0, err
}

// emptyDirTimeout is how long the check waits for a file to appear in the empty directory of a tag.
// If the directory is still empty then, no push is writing to it.
const emptyDirTimeout = time.Second

func (r *run) checkDistributionManifest(ctx context.Context, repository string, dgst distpath.Digest, link string) error {
	name := repository + "@" + dgst.String()
	report := func(f check.Finding) error {
		_, there, err := r.exists(ctx, link)
		if err == nil && there { // report only if the manifest was not deleted concurrently
			r.report(f)
		}
		return err
	}
	size, there, err := r.exists(ctx, distpath.BlobData(dgst))
	if err != nil {
		return err
	}
	if !there {
		return report(check.Finding{Problem: "manifest without content", Path: name, Key: distpath.BlobData(dgst), Remedy: "push the image again, or delete the manifest"})
	}
	if size > db.DefaultMaxManifest {
		return report(check.Finding{Problem: check.UnreadableManifest, Path: name, Detail: fmt.Sprintf("%d bytes", size), Remedy: "delete the manifest"})
	}
	b, err := r.files.Get(ctx, distpath.BlobData(dgst))
	if err != nil && !isMissing(err) {
		return err
	}
	m, err := db.ParseDocument(b, "application/json") // Distribution does not store the media type
	if errors.Is(err, db.ErrSchema1) {
		// A schema 1 manifest is not an error, because Distribution 2 accepted that format. It has
		// no descriptors for its layers, so there is nothing to check.
		return nil
	}
	if err != nil {
		remedy := "push the image again, or delete the manifest"
		if d := digest.Digest(dgst.String()); d.Validate() == nil && d.Algorithm().FromBytes(b) == d {
			remedy = "the client has pushed an invalid manifest; delete it, and rebuild the image"
		}
		return report(check.Finding{Problem: check.UnreadableManifest, Path: name, Detail: err.Error(), Remedy: remedy})
	}
	for _, d := range m.Blobs() {
		f, err := r.checkDistributionLayer(ctx, repository, name, d)
		if err != nil {
			return err
		}
		if f != nil {
			if err := report(*f); err != nil {
				return err
			}
		}
	}
	for _, d := range m.Manifests {
		child, ok := distpath.ParseDigest(string(d.Digest))
		// Skip a child with an invalid digest. Also skip every child if Platforms is "none" or
		// "list". Those settings let clients push an index without all of its children, so a
		// missing child may be intended.
		if platforms := r.opt.Images.Validation.Platforms; !ok || platforms == "none" || platforms == "list" {
			continue
		}
		_, there, err := r.exists(ctx, distpath.ManifestLink(repository, child))
		if err != nil {
			return err
		}
		if !there {
			err = report(check.Finding{Problem: check.MissingManifest, Path: name, Detail: "it refers to " + string(d.Digest), Remedy: "push the image again, for all platforms"})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkDistributionLayer checks that a layer of a manifest in Distribution's file layout exists and
// has the right size. If the link file that adds the layer to the repository is lost, it recreates
// that file, unless this is a dry run.
func (r *run) checkDistributionLayer(ctx context.Context, repository, name string, d v1.Descriptor) (*check.Finding, error) {
	dgst, ok := distpath.ParseDigest(string(d.Digest))
	if !ok || len(d.URLs) > 0 { // skip an invalid digest, and a layer that is served from external URLs
		return nil, nil
	}
	size, there, err := r.exists(ctx, distpath.BlobData(dgst))
	if err != nil {
		return nil, err
	}
	if !there {
		return &check.Finding{Problem: check.MissingLayer, Path: name, Detail: "it refers to " + string(d.Digest), Remedy: "push the image again"}, nil
	}
	if size != d.Size {
		return &check.Finding{
			Problem: "layer of another size", Path: name,
			Detail: fmt.Sprintf("%s has %d bytes instead of %d", d.Digest, size, d.Size),
			Remedy: "run fsck --digests, then push the image again",
		}, nil
	}
	link := distpath.LayerLink(repository, dgst)
	_, there, err = r.exists(ctx, link)
	if err != nil {
		return nil, err
	}
	if there {
		return nil, nil
	}
	isDeleted, err := r.wasDeleted(ctx, link)
	if err != nil {
		return nil, err
	}
	if isDeleted { // The layer may hold a secret.
		return &check.Finding{Problem: check.MissingLayer, Path: name, Detail: "the layer " + string(d.Digest) + " was deleted from the repository",
			Remedy: "delete the image, or push it again"}, nil
	}
	f := check.Finding{Problem: "missing layer link", Path: name, Detail: "the layer " + string(d.Digest) + " exists", Remedy: check.RemedyRepair}
	if !r.opt.DryRun {
		if err := r.files.Put(ctx, link, []byte(d.Digest)); err != nil {
			f.Error = err.Error()
		} else {
			f.Repaired = true
		}
	}
	return &f, nil
}

// wasDeleted reports whether a missing link was deleted rather than lost. Its tombstone is never
// removed. If its record is damaged, the directory decides.
func (r *run) wasDeleted(ctx context.Context, link string) (bool, error) {
	rec, err := r.records.Read(ctx, link)
	if err != nil {
		return false, err
	}
	if !rec.Unknown() {
		return rec != nil && rec.State == format.StateTombstone, nil
	}
	listed, err := r.files.List(ctx, path.Dir(link))
	if isMissing(err) {
		return true, nil
	}
	return len(listed) == 0, err
}
