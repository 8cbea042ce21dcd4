package export

import (
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// checkCachedTags finds the mirrored tags of a repository that have no complete platform, and adds
// their manifests to incomplete. missing holds the blobs that were never pulled.
//
// Such tags are normal in a cache, so they must not fail its backup. They are a problem only for
// a user who has named this repository explicitly, in order to keep its images.
func (c *capture) checkCachedTags(name string, manifests []digest.Digest, missing, incomplete map[digest.Digest]bool) error {
	isRequested := slices.Contains(c.opt.Repositories, name) && !c.opt.Snapshots
	exported := make(map[digest.Digest]bool)
	for _, d := range manifests {
		exported[d] = true
	}
	for _, tag := range c.tagged[name] {
		if !c.mirrored[name+"@"+string(tag.Digest)] || images.AttachedTo(tag.Tag) != "" {
			continue
		}
		isPullable, err := c.hasPlatform(name, tag.Digest, tag.MediaType, exported, missing)
		if err != nil {
			return err
		}
		if isPullable {
			continue
		}
		incomplete[tag.Digest] = true
		if isRequested {
			c.problem(Problem{Repository: name, Tag: tag.Tag, Reason: "no platform is cached completely, so nothing can be pulled from the export; pull the image through the cache first"})
		}
	}
	return nil
}

// hasPlatform reports whether the export has a manifest with all its blobs, or, for an index, one
// such platform.
func (c *capture) hasPlatform(name string, d digest.Digest, mediaType string, exported, missing map[digest.Digest]bool) (bool, error) {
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
		isMissing := func(blob v1.Descriptor) bool { return missing[blob.Digest] }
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
