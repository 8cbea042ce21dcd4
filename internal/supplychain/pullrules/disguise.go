package pullrules

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// The media types of a manifest decide whether it is scanned, but its author chooses them, and
// runtimes ignore some of them. This file finds the images that would thus escape a scan.

// A disguise says why no scan covers what a runtime would get from a manifest, or is "".
type disguise string

const (
	ambiguous   disguise = "has a manifest that clients read in different ways, so it cannot be scanned"
	mislabelled disguise = "has the media types of an artifact but the content of an image, so it cannot be scanned"
	external    disguise = "has content that this registry does not store, so it cannot be scanned"
)

const (
	// maxManifestValues allows ten JSON values for each reference that a manifest may have.
	maxManifestValues = 200_000
	// maxArtifactConfig limits the bytes of an artifact's configuration, such as a build cache's.
	maxArtifactConfig = 4 << 20
)

// Missing lists what a cache must fetch before a gate can decide.
type Missing struct{ Manifests, Blobs []digest.Digest }

// checkDisguise returns the failure of a manifest that evades scans. m is nil if p is embedded in
// an index, and is not stored.
func (k *check) checkDisguise(ctx context.Context, p platform, m *images.Manifest) (f failure, failed bool) {
	found := external
	if m == nil {
		f.missing.Manifests = []digest.Digest{p.digest}
	} else {
		found, f.missing.Blobs, f.err = k.disguiseOf(ctx, m)
	}
	isIncomplete := len(f.missing.Manifests)+len(f.missing.Blobs) > 0
	switch {
	case f.err != nil:
		return f, true
	case isIncomplete && k.inGate:
		f.err = undecided(p.noun() + " has content that the cache must fetch first")
		return f, true
	}
	// Outside a gate, a blob that is simply missing cannot be pulled, or the rule only reports.
	return failure{reason: p.noun() + " " + string(found)}, found != ""
}

// disguiseOf examines a manifest. If it lacks blobs for that, it lists them.
func (k *check) disguiseOf(ctx context.Context, m *images.Manifest) (found disguise, missing []digest.Digest, _ error) {
	if _, ok := k.undisguised.Get(m.Digest); ok {
		return "", nil, nil
	}
	doc := m.Document()
	if isAmbiguous(m.Content, doc) {
		return ambiguous, nil, nil
	}
	w := &attachmentWalk{images: k.images, repository: k.repository}
	blobs, limit, revealsImage := evidence(m, doc)
	for _, blob := range blobs {
		content, err := w.readBlob(ctx, blob.Digest, limit)
		switch {
		case errors.Is(err, images.ErrBlobUnknown):
			missing = append(missing, blob.Digest)
			if isEmbedded(blob) {
				found = external
			}
		case err != nil:
			return "", nil, err
		case hasTableOfContents(blob) || revealsImage(content):
			return mislabelled, nil, nil
		}
	}
	if len(missing) == 0 {
		k.undisguised.Put(m.Digest, struct{}{}, 1)
	}
	return found, missing, nil
}

// isAmbiguous reports whether Go clients, which ignore the case of keys, find other descriptors in
// a manifest than the registry does.
func isAmbiguous(content []byte, doc *db.Document) bool {
	var seen struct {
		Config            *v1.Descriptor
		Layers, Manifests []v1.Descriptor
	}
	if jsonlimit.Unmarshal(content, &seen, maxManifestValues) != nil {
		return true
	}
	equal := func(a, b v1.Descriptor) bool { return reflect.DeepEqual(a, b) }
	hasSameLayers := seen.Config == nil || slices.EqualFunc(seen.Layers, doc.Layers, equal)
	return !reflect.DeepEqual(seen.Config, doc.Config) || !hasSameLayers || !slices.EqualFunc(seen.Manifests, doc.Manifests, equal)
}

// imageConfigTypes are the media types with which runtimes take a configuration for an image's.
var imageConfigTypes = []string{v1.MediaTypeImageConfig, "application/vnd.docker.container.image.v1+json", "application/octet-stream", ""}

// evidence returns the blobs that show whether a supposed artifact is an image, how many of their
// bytes to read, and the test for those bytes.
func evidence(m *images.Manifest, doc *db.Document) (_ []v1.Descriptor, limit int64, revealsImage func([]byte) bool) {
	isImageLayer := func(layer v1.Descriptor) bool {
		return strings.HasPrefix(layer.MediaType, "application/vnd.oci.image.layer.") || strings.HasPrefix(layer.MediaType, "application/vnd.docker.image.rootfs.")
	}
	switch {
	case doc.Config == nil || scans.Scannable(doc):
	case m.MediaType != v1.MediaTypeImageManifest || slices.Contains(imageConfigTypes, doc.Config.MediaType):
		// Podman unpacks layers of any media type.
		return doc.Layers, tarHeaderSize, func(head []byte) bool { return isTar(head) || isCompressed(head) }
	case doc.Config.Digest != v1.DescriptorEmptyJSON.Digest && slices.ContainsFunc(doc.Layers, isImageLayer):
		// containerd ignores the media type of a configuration that lists a file system.
		return []v1.Descriptor{*doc.Config}, maxArtifactConfig + 1, mayListFileSystem
	}
	return nil, 0, nil
}

func mayListFileSystem(config []byte) bool {
	var image struct {
		RootFS struct {
			DiffIDs [1]string `json:"diff_ids"`
		}
	}
	_ = json.Unmarshal(config, &image) // An artifact's configuration need not be JSON.
	return len(config) > maxArtifactConfig || image.RootFS.DiffIDs[0] != ""
}

// isEmbedded reports whether a client can get the content of a descriptor without requesting it.
func isEmbedded(d v1.Descriptor) bool { return len(d.Data) > 0 || len(d.URLs) > 0 }

const tarHeaderSize = 512

// isTar reports whether the first tarHeaderSize bytes of a blob begin an archive.
func isTar(head []byte) bool {
	_, err := tar.NewReader(bytes.NewReader(head)).Next()
	return len(head) == tarHeaderSize && !errors.Is(err, tar.ErrHeader)
}

// compressionMagic holds the first bytes of gzip, bzip2, xz, and zstd.
var compressionMagic = []string{"\x1f\x8b", "BZh", "\xfd7zXZ\x00", "\x28\xb5\x2f\xfd"}

func isCompressed(head []byte) bool {
	isSkippableFrame := len(head) >= 4 && head[0]&0xf0 == 0x50 && string(head[1:4]) == "\x2a\x4d\x18" // of zstd
	return isSkippableFrame || slices.ContainsFunc(compressionMagic, func(magic string) bool { return bytes.HasPrefix(head, []byte(magic)) })
}

// hasTableOfContents reports whether annotations point to a table of contents inside a layer. A
// runtime that uses the table skips the beginning of the layer, which therefore proves nothing.
func hasTableOfContents(layer v1.Descriptor) bool {
	for name := range layer.Annotations {
		if strings.Contains(name, "zstd-chunked") || strings.Contains(name, "stargz") {
			return true
		}
	}
	return false
}
