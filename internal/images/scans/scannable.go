package scans

import (
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// artifactTypes are substrings of media types. A configuration or layer whose media type contains
// one of them is known not to belong to a container image.
var artifactTypes = []string{
	"cosign", "sigstore", "notary", "in-toto", "dsse", // signatures and attestations
	"spdx", "cyclonedx", "syft", "sbom",
	"cncf.helm.", "cncf.flux.", "wasm", "buildkit.cacheconfig",
	"cncf.model.", ".ai.model.", "ollama.", "kitops.modelkit",
	"vnd.unknown.config", // written by oras before version 1.1
}

// Scannable reports whether a manifest needs a scan. Indexes and known kinds of artifacts need
// none. A manifest of an unknown kind needs a scan, so that an image cannot evade scanning by using
// an unusual media type. The fields artifactType and subject are ignored, because runtimes ignore
// them too.
func Scannable(doc *db.Document) bool {
	isArtifact := func(d v1.Descriptor) bool {
		mediaType := strings.ToLower(d.MediaType)
		return slices.ContainsFunc(artifactTypes, func(t string) bool { return strings.Contains(mediaType, t) })
	}
	if doc.IsIndex() || doc.Config == nil || doc.Config.Digest == v1.DescriptorEmptyJSON.Digest || isArtifact(*doc.Config) {
		return false
	}
	// cosign, BuildKit, and Ollama give their artifacts the configuration type of an image, so
	// check the media types of the layers too.
	return len(doc.Layers) == 0 || slices.ContainsFunc(doc.Layers, func(layer v1.Descriptor) bool { return !isArtifact(layer) })
}

// IsEROFS reports whether a layer is an EROFS file system, by containerd's test. Such a layer
// begins with zeros, so a reader of tar archives takes it for an empty one.
func IsEROFS(layer v1.Descriptor) bool {
	return strings.HasPrefix(layer.MediaType, "application/vnd.erofs.layer")
}
