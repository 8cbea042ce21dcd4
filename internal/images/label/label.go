// Package label names the kind of a manifest for display, and tells a repository's primary content
// from its caches and metadata. It trusts the media types that the pusher has declared, so scans
// and pull rules must not rely on it.
package label

import (
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These are the labels, as the pages and JSON documents show them.
const (
	Image       = "image"
	BuildCache  = "build cache"
	Chart       = "Helm chart"
	Signature   = "signature"
	SBOM        = "SBOM"
	Attestation = "attestation"
	Module      = "Wasm module"
	Model       = "AI model"
	Artifact    = "artifact"
)

// Of returns the label of a manifest or an index.
func Of(doc *db.Document) string {
	if declared := OfType(doc.ArtifactType); declared != Image {
		return declared
	}
	// BuildKit, Ollama, and cosign also push artifacts that declare themselves as images.
	switch {
	case IsCacheIndex(doc):
		return BuildCache
	case doc.IsIndex(), len(doc.Layers) == 0:
		return Image
	case hasEntry(doc.Layers, Model):
		return Model
	}
	if inner := OfType(doc.Layers[0].MediaType); inner == SBOM || inner == Attestation || inner == Signature {
		return inner
	}
	return Image
}

// IsCacheIndex reports whether doc is a build cache in BuildKit's older form, which is an index
// that lists blobs instead of manifests.
func IsCacheIndex(doc *db.Document) bool {
	isManifest := func(d v1.Descriptor) bool { return db.IsManifestType(d.MediaType) }
	return doc.IsIndex() && hasEntry(doc.Manifests, BuildCache) && !slices.ContainsFunc(doc.Manifests, isManifest)
}

// IsCacheTag reports whether a tag has the form under which Kaniko and Buildah push each cached
// layer: 64 hexadecimal digits.
func IsCacheTag(tag string) bool {
	return len(tag) == 64 && strings.Trim(tag, "0123456789abcdef") == ""
}

func hasEntry(entries []v1.Descriptor, label string) bool {
	return slices.ContainsFunc(entries, func(d v1.Descriptor) bool { return OfType(d.MediaType) == label })
}

// OfType returns the label that an artifact type or a media type declares.
func OfType(mediaType string) string {
	t := strings.ToLower(mediaType)
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(t, part) })
	}
	switch {
	case t == "", t == v1.MediaTypeImageConfig, t == "application/vnd.docker.container.image.v1+json":
		return Image
	case has("vnd.buildkit.cacheconfig."):
		return BuildCache
	case has("vnd.cncf.helm."):
		return Chart
	case sbom.IsType(t):
		return SBOM
	case has("in-toto", "attestation", "dsse"):
		return Attestation
	case has("sigstore.bundle", "cosign", "notary.signature"):
		return Signature
	case has("wasm"):
		return Module
	case has(".cncf.model.", ".ai.model.", ".ollama.image.", ".kitops.modelkit."):
		return Model
	}
	return Artifact
}
