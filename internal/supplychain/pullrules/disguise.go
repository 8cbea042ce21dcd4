package pullrules

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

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
	unreadable  disguise = "has an EROFS layer, so it cannot be scanned"
	external    disguise = "has content that this registry does not store, so it cannot be scanned"
)

const (
	// maxArtifactConfig limits the bytes of an artifact's configuration, such as a build cache's.
	maxArtifactConfig = 4 << 20
	// These limit the bytes of an archive that is searched for programs.
	maxArtifactArchive = 16 << 20
	maxUnpackedArchive = 64 << 20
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
	if known, ok := k.disguises.Get(m.Digest); ok {
		return known, nil, nil
	}
	doc := m.Document()
	if db.IsAmbiguous(m.Content, doc) {
		return ambiguous, nil, nil
	}
	if slices.ContainsFunc(doc.Layers, scans.IsEROFS) {
		return unreadable, nil, nil
	}
	e := &examination{walk: attachmentWalk{images: k.images, repository: k.repository}}
	isRunnable := e.isRunnable(ctx, m, doc)
	switch {
	case e.err != nil:
		return "", nil, e.err
	case isRunnable:
		found = mislabelled
	case e.isExternal:
		return external, e.missing, nil
	case len(e.missing) > 0:
		return "", e.missing, nil
	}
	k.disguises.Put(m.Digest, found, 1)
	return found, nil, nil
}

// imageConfigTypes are the media types with which runtimes take a configuration for an image's.
var imageConfigTypes = []string{v1.MediaTypeImageConfig, "application/vnd.docker.container.image.v1+json", "application/octet-stream", ""}

// An examination reads the blobs of a supposed artifact.
type examination struct {
	walk       attachmentWalk
	missing    []digest.Digest
	isExternal bool  // a client can get one of the missing blobs elsewhere
	err        error // the first failure of the storage
}

// read returns the beginning of a blob. If it cannot, it records why, and reports false.
func (e *examination) read(ctx context.Context, blob v1.Descriptor, limit int64) (content []byte, ok bool) {
	if e.err != nil {
		return nil, false
	}
	content, err := e.walk.readBlob(ctx, blob.Digest, limit)
	if errors.Is(err, images.ErrBlobUnknown) {
		e.missing = append(e.missing, blob.Digest)
		e.isExternal = e.isExternal || isEmbedded(blob)
		return nil, false
	}
	e.err = err
	return content, err == nil
}

// isRunnable reports whether a runtime might run a manifest that gets no scan.
func (e *examination) isRunnable(ctx context.Context, m *images.Manifest, doc *db.Document) bool {
	switch {
	case doc.Config == nil || len(doc.Layers) == 0 || scans.Scannable(doc):
		return false
	case m.MediaType != v1.MediaTypeImageManifest || slices.Contains(imageConfigTypes, doc.Config.MediaType):
		// Podman unpacks layers of any media type.
		return slices.ContainsFunc(doc.Layers, func(layer v1.Descriptor) bool {
			head, ok := e.read(ctx, layer, tarHeaderSize)
			return ok && isArchive(layer, head)
		})
	case doc.Config.Digest == v1.DescriptorEmptyJSON.Digest:
		return false
	}
	// If a configuration lists a file system, containerd ignores its media type, and Docker 20.10
	// also ignores those of the layers.
	config, ok := e.read(ctx, *doc.Config, maxArtifactConfig+1)
	if !ok {
		return false
	}
	if len(config) > maxArtifactConfig {
		return true
	}
	base := firstDiffID(config)
	if base == "" {
		return false
	}
	return slices.ContainsFunc(doc.Layers, isImageLayer) || e.mayHoldProgram(ctx, doc.Layers, base)
}

// mayHoldProgram examines the layers of a listed file system, because two real artifacts have one.
// Docker's models begin with a layer that cannot be unpacked, and Flux's artifacts are one archive
// of source files. In both, base must be the first layer's true ID, because a runtime that already
// has a layer with that ID uses it instead.
func (e *examination) mayHoldProgram(ctx context.Context, layers []v1.Descriptor, base digest.Digest) bool {
	first := layers[0]
	head, ok := e.read(ctx, first, tarHeaderSize)
	switch {
	case !ok:
		return false
	case len(head) > 0 && !isArchive(first, head): // An empty blob is an empty archive.
		return first.Digest != base
	case len(layers) > 1 || hasTableOfContents(first):
		return true
	}
	archive, ok := e.read(ctx, first, maxArtifactArchive+1)
	return ok && (len(archive) > maxArtifactArchive || !isSourceArchive(archive, base))
}

// isSourceArchive reports whether a blob is a gzipped tar archive that has the given ID, and no ELF
// file. A script cannot run without its interpreter, which is such a file.
func isSourceArchive(blob []byte, diffID digest.Digest) bool {
	unpacked, err := gzip.NewReader(bytes.NewReader(blob))
	if err != nil {
		return false
	}
	digester := digest.Canonical.Digester()
	limited := &io.LimitedReader{R: unpacked, N: maxUnpackedArchive}
	stream := io.TeeReader(limited, digester.Hash())
	archive := tar.NewReader(stream)
	for _, err = archive.Next(); err == nil; _, err = archive.Next() {
		var magic [4]byte
		_, _ = io.ReadFull(archive, magic[:]) // A file may be shorter, and Next repeats other errors.
		if string(magic[:]) == "\x7fELF" {
			return false
		}
	}
	_, _ = io.Copy(io.Discard, stream) // The ID also covers the padding.
	return errors.Is(err, io.EOF) && limited.N > 0 && digester.Digest() == diffID
}

// firstDiffID returns the ID of the first layer that a configuration lists, or "".
func firstDiffID(config []byte) digest.Digest {
	var image struct {
		RootFS struct {
			DiffIDs [1]digest.Digest `json:"diff_ids"`
		}
	}
	_ = json.Unmarshal(config, &image) // An artifact's configuration need not be JSON.
	return image.RootFS.DiffIDs[0]
}

func isImageLayer(layer v1.Descriptor) bool {
	return strings.HasPrefix(layer.MediaType, "application/vnd.oci.image.layer.") || strings.HasPrefix(layer.MediaType, "application/vnd.docker.image.rootfs.")
}

// isArchive reports whether a runtime might unpack a layer that begins with head.
func isArchive(layer v1.Descriptor, head []byte) bool {
	return isTar(head) || isCompressed(head) || hasTableOfContents(layer)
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
