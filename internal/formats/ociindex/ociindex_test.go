package ociindex

import (
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

var image = v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}}

func TestArtifactBesideImagesIsNotAPlatform(t *testing.T) {
	typed, soci := image, image
	typed.ArtifactType = v1.MediaTypeImageConfig
	soci.ArtifactType = "application/vnd.amazon.soci.index.v2+json"
	isPlatform := PlatformTest([]v1.Descriptor{soci, image, typed})
	require.True(t, isPlatform(image))
	require.True(t, isPlatform(typed))
	require.False(t, isPlatform(soci))
	require.True(t, PlatformTest([]v1.Descriptor{soci})(soci), "an index of artifacts has platforms too")
}

func TestAnnotationDoesNotMakeAnImageAnAttestation(t *testing.T) {
	entry := image
	entry.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest"}
	require.False(t, IsAttestation(entry))
	require.True(t, HasPlatform(entry))

	entry.Platform = &v1.Platform{OS: "unknown", Architecture: "unknown"}
	require.True(t, IsAttestation(entry))
	require.False(t, HasPlatform(entry))
}
