package images

import (
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// TypeBuildKitAttestation is the artifact type of an attestation that BuildKit both lists in its
// build's index, and attaches to a platform as a referrer.
const TypeBuildKitAttestation = "application/vnd.docker.attestation.manifest.v1+json"

// IsBuildKitAttestation reports whether doc is an attestation of BuildKit. It also recognizes the
// older form, which is an image whose layers are in-toto statements.
func IsBuildKitAttestation(doc *db.Document) bool {
	if doc.ArtifactType == TypeBuildKitAttestation {
		return true
	}
	isOtherLayer := func(layer v1.Descriptor) bool { return layer.MediaType != "application/vnd.in-toto+json" }
	return doc.ArtifactType == v1.MediaTypeImageConfig && len(doc.Layers) > 0 && !slices.ContainsFunc(doc.Layers, isOtherLayer)
}

// isPartOf reports whether an index lists the manifest d.
//
// Docker 26 with the containerd store, and "imagetools create" of buildx 0.13, push each part of an
// index to the index's tag. One push then sets the tag several times.
func isPartOf(index *db.Document, d digest.Digest) bool {
	return slices.ContainsFunc(index.Manifests, func(part v1.Descriptor) bool { return part.Digest == d })
}
