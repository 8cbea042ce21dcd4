package importv1

import (
	"slices"

	"github.com/opencontainers/go-digest"
)

// An import records its results in the storage of this registry, so that a later import can reuse
// them. Losing these records does little harm: the later import converts the layers again, and
// treats the tags that were imported before as if clients had pushed them.

// blobState records the blob to which a layer was converted, so that a later import need not
// convert the layer again.
type blobState struct {
	// Source holds the size and the checksums that the layer had in the old registry when it was
	// converted. The blob can be reused as long as they have not changed.
	Source sourceState `json:"source"`
	// Empty is true if the layer has no files. Such a layer has no blob.
	Empty    bool          `json:"empty,omitempty"`
	Digest   digest.Digest `json:"digest,omitempty"`
	Size     int64         `json:"size,omitempty"` // size of the blob in bytes
	DiffID   digest.Digest `json:"diff_id,omitempty"`
	Warnings []string      `json:"warnings,omitempty"`
}

// sourceState describes a layer in the old registry, using only metadata that is available without
// reading the layer.
type sourceState struct {
	Size      int64    `json:"size"` // in bytes; -1 if the old registry has not stored the layer
	Checksums []string `json:"checksums,omitempty"`
}

func (s sourceState) equal(o sourceState) bool {
	return s.Size == o.Size && slices.Equal(s.Checksums, o.Checksums)
}

// tagState records what earlier imports have assigned to a tag.
type tagState struct {
	Image  string `json:"image"` // image ID in the old registry
	Format Format `json:"format"`
	// Manifests lists the manifests that imports have assigned to this tag, newest last. If the tag
	// points to a manifest that is not in this list, the tag was pushed by a client.
	Manifests []digest.Digest `json:"manifests"`
}

// maxManifests limits how many of the manifests that imports have assigned to a tag are remembered.
const maxManifests = 16

func layerStateName(id string) string { return "import-v1/layer/" + id }

func tagStateName(repo, tag string) string { return "import-v1/tag/" + repo + ":" + tag }
