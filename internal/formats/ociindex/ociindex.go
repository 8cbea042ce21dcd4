// Package ociindex tells the entries of an image index apart. Besides the images of its platforms,
// an index can list BuildKit's attestations, and artifacts such as SOCI (lazy loading) indexes.
package ociindex

import (
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// BuildKit lists an attestation with these annotations, and with an operating system that no host
// has.
const (
	typeAnnotation    = "vnd.docker.reference.type"
	subjectAnnotation = "vnd.docker.reference.digest"
	attestationType   = "attestation-manifest"
	attestationOS     = "unknown"
)

// HasPlatform reports whether an entry names a platform that a host can have.
func HasPlatform(entry v1.Descriptor) bool {
	return entry.Platform != nil && !hasAttestationOS(entry)
}

func hasAttestationOS(entry v1.Descriptor) bool {
	return entry.Platform != nil && entry.Platform.OS == attestationOS
}

// IsAttestation reports whether an entry is one of BuildKit's attestations, which no host runs. The
// annotation alone does not prove that, because runtimes ignore it.
func IsAttestation(entry v1.Descriptor) bool {
	return entry.Annotations[typeAnnotation] == attestationType && hasAttestationOS(entry)
}

// Subject returns the unvalidated digest of the image that an entry claims to describe, or "".
func Subject(entry v1.Descriptor) digest.Digest {
	return digest.Digest(entry.Annotations[subjectAnnotation])
}

// PlatformTest returns a function that reports whether people would call one of the entries a
// platform. It believes the annotations, so no rule may rely on it.
//
// If the index contains container images, only those count. Otherwise its artifacts count, because
// there may be one for each platform.
func PlatformTest(entries []v1.Descriptor) func(v1.Descriptor) bool {
	if slices.ContainsFunc(entries, looksLikeImage) {
		return looksLikeImage
	}
	return func(entry v1.Descriptor) bool { return !looksLikeAttestation(entry) }
}

func looksLikeAttestation(entry v1.Descriptor) bool {
	return entry.Annotations[typeAnnotation] != "" || hasAttestationOS(entry)
}

func looksLikeImage(entry v1.Descriptor) bool {
	imageTypes := []string{"", v1.MediaTypeImageConfig, "application/vnd.docker.container.image.v1+json"}
	return !looksLikeAttestation(entry) && slices.Contains(imageTypes, entry.ArtifactType)
}
