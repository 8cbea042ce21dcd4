package denylist

import (
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// A block of layers has these parts. Each prefix is followed by a digest, with "-" instead of its
// colon. Earlier versions keep such a part, and it matches nothing there.
const (
	layerPrefix  = "layer-v1:"  // a blob, which is refused with the manifests that list it
	diffIDPrefix = "diffid-v1:" // refuses the images whose configuration claims it, but no blob
)

// LayerPart returns the part that blocks a blob.
func LayerPart(blob digest.Digest) digest.Digest { return partFor(layerPrefix, blob) }

// DiffIDPart returns the part that covers the images with a layer in any compression.
func DiffIDPart(diffID digest.Digest) digest.Digest { return partFor(diffIDPrefix, diffID) }

func partFor(prefix string, d digest.Digest) digest.Digest {
	return digest.Digest(prefix + strings.Replace(string(d), ":", "-", 1))
}

// Layers returns the blobs that the entry blocks.
func (e *Entry) Layers() []digest.Digest { return e.partsWith(layerPrefix) }

// DiffIDs returns the diff_ids of the entry's layers.
func (e *Entry) DiffIDs() []digest.Digest { return e.partsWith(diffIDPrefix) }

// IsOfLayers reports whether the entry blocks layers, instead of an image.
func (e *Entry) IsOfLayers() bool {
	return slices.ContainsFunc(e.Parts, func(part digest.Digest) bool { return strings.HasPrefix(string(part), layerPrefix) })
}

func (e *Entry) partsWith(prefix string) (digests []digest.Digest) {
	for _, part := range e.Parts {
		if d, ok := strings.CutPrefix(string(part), prefix); ok {
			digests = append(digests, digest.Digest(strings.Replace(d, "-", ":", 1)))
		}
	}
	return digests
}

// IsEmptyLayer reports whether a blob or a diff_id is one of those that unrelated images share.
func IsEmptyLayer(d digest.Digest) bool {
	return d == v1.DescriptorEmptyJSON.Digest || d == emptyGzipLayer || slices.Contains(emptyLayers, d)
}

// hashOfDiffID gives a diff_id, which a configuration may make arbitrarily long, a fixed size.
func hashOfDiffID(id digest.Digest) shortHash {
	sum := sha256.Sum256([]byte(id))
	return shortHash(sum[:])
}

func (l *List) addLayers(e *Entry) {
	for _, d := range e.Layers() {
		l.layers[d] = append(l.layers[d], e)
	}
	for _, id := range e.DiffIDs() {
		hash := hashOfDiffID(id)
		l.diffIDs[hash] = append(l.diffIDs[hash], e)
	}
}

// OfLayer returns the block of layers that refuses a blob to clients, or nil. The registry's own
// jobs, such as backups and repairs, still read the blob.
func (l *List) OfLayer(p Place, blob digest.Digest) *Entry {
	if l == nil {
		return nil
	}
	for _, e := range l.layers[blob] {
		if e.AppliesAt(p) {
			return e
		}
	}
	return nil
}

// LayerRefusal returns the error for a client that requests or uploads a blocked layer.
func (e *Entry) LayerRefusal() *db.PolicyError {
	return e.withReason(&db.PolicyError{Rule: "block", Blocked: true, Message: "the layer " + db.ErrBlocked.Error()})
}
