package export

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// A mirrored tag is unpullable if none of its platforms is cached completely. Such tags are normal
// in a cache, so its backup keeps them, and does not fail.

// findUnpullable adds the manifests of a repository's unpullable tags to incomplete. missing holds
// the blobs that were never pulled.
func (c *capture) findUnpullable(name string, manifests []digest.Digest, missing, incomplete map[digest.Digest]bool) error {
	exported := make(map[digest.Digest]bool)
	for _, d := range manifests {
		exported[d] = true
	}
	for _, tag := range c.tagged[name] {
		isUnpullable, err := c.isUnpullable(name, tag, exported, func(blob v1.Descriptor) bool { return missing[blob.Digest] })
		if err != nil {
			return err
		}
		if isUnpullable {
			incomplete[tag.Digest] = true
		}
	}
	return nil
}

// withoutUnpullable reports and removes the unpullable tags, if the user has named the repository
// in order to keep its images. An import would otherwise create a tag that cannot be pulled.
func (r *repositoryCapture) withoutUnpullable(ctx context.Context, entries []ocilayout.Entry) (kept []ocilayout.Entry, _ error) {
	if !slices.Contains(r.opt.Repositories, r.name) || r.opt.Snapshots {
		return entries, nil
	}
	exported := make(map[digest.Digest]bool)
	for d, e := range r.found {
		exported[d] = e != nil
	}
	isMissing := func(blob v1.Descriptor) bool {
		_, err := r.moment.Blob(ctx, blob.Digest) // The copying of the blobs reports other errors.
		return errors.Is(err, images.ErrBlobUnknown)
	}
	for _, e := range entries {
		isUnpullable, err := r.isUnpullable(r.name, e, exported, isMissing)
		if err != nil {
			return nil, err
		}
		if isUnpullable {
			r.problem(Problem{Repository: r.name, Tag: e.Tag, Reason: "no platform is cached completely, so the tag is left out; pull the image through the cache first"})
		} else {
			kept = append(kept, e)
		}
	}
	return kept, nil
}

func (c *capture) isUnpullable(name string, tag ocilayout.Entry, exported map[digest.Digest]bool, isMissing func(v1.Descriptor) bool) (bool, error) {
	c.mu.Lock()
	isMirrored := c.mirrored[name+"@"+string(tag.Digest)]
	c.mu.Unlock()
	if !isMirrored || images.AttachedTo(tag.Tag) != "" {
		return false, nil
	}
	isPullable, err := c.hasPlatform(name, tag.Digest, tag.MediaType, exported, isMissing)
	return !isPullable, err
}

// hasPlatform reports whether the export has a manifest with all its blobs, or, for an index, one
// such platform.
func (c *capture) hasPlatform(name string, d digest.Digest, mediaType string, exported map[digest.Digest]bool, isMissing func(v1.Descriptor) bool) (bool, error) {
	pending := []v1.Descriptor{{Digest: d, MediaType: mediaType}}
	seen := make(map[digest.Digest]bool)
	for i := 0; i < len(pending); i++ {
		entry := pending[i]
		if seen[entry.Digest] || !exported[entry.Digest] || !db.IsManifestType(entry.MediaType) {
			continue
		}
		seen[entry.Digest] = true
		content, err := c.layouts.Read(name, entry.Digest)
		if err != nil {
			return false, err
		}
		doc := (&images.Manifest{Content: content, MediaType: entry.MediaType}).Document()
		// The index of a build cache lists only blobs, and so counts as a platform.
		isManifest := func(child v1.Descriptor) bool { return db.IsManifestType(child.MediaType) }
		isPlatform := !slices.ContainsFunc(doc.Manifests, isManifest) && !images.IsBuildKitAttestation(doc)
		if isPlatform && !slices.ContainsFunc(doc.Blobs(), isMissing) {
			return true, nil
		}
		pending = append(pending, doc.Manifests...)
	}
	return false, nil
}
