package label

import (
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Role says whether a manifest is what its repository exists for.
type Role int

const (
	// Undecided is an artifact of an unknown type, or an image with an unreadable configuration.
	Undecided Role = iota
	// Primary is an image, a chart, a model, or a Wasm module.
	Primary
	// Auxiliary is a build cache or metadata, which tools push after the primary content.
	Auxiliary
)

const (
	artifactHubTypePrefix = "application/vnd.cncf.artifacthub."
	buildpacksCacheLabel  = "io.buildpacks.lifecycle.cache.metadata"
)

// Traits are the few fields of a manifest that decide its role.
type Traits struct {
	Label        string
	ArtifactType string
	Config       digest.Digest // "" for an index
}

// TraitsOf returns the traits of a manifest or an index.
func TraitsOf(doc *db.Document) Traits {
	t := Traits{Label: Of(doc), ArtifactType: doc.ArtifactType}
	if doc.Config != nil {
		t.Config = doc.Config.Digest
	}
	return t
}

// Role returns the manifest's role. It calls configLabels only for an image, because nothing but a
// label in the configuration distinguishes the cache of buildpacks.
func (t Traits) Role(configLabels func() (map[string]string, error)) Role {
	switch t.Label {
	case BuildCache, Signature, SBOM, Attestation:
		return Auxiliary
	case Artifact:
		if strings.HasPrefix(t.ArtifactType, artifactHubTypePrefix) {
			return Auxiliary
		}
		return Undecided
	}
	if t.Label != Image || t.Config == "" {
		return Primary
	}
	labels, err := configLabels()
	if err != nil {
		return Undecided
	}
	if _, isCache := labels[buildpacksCacheLabel]; isCache {
		return Auxiliary
	}
	return Primary
}
