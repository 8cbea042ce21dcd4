package images_test

import (
	"slices"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

func TestSignaturesOfAReleaseAreLimited(t *testing.T) {
	for _, immutable := range []policy.Patterns{{"v*"}, {"v*", "sha256-*"}} {
		rules := &policy.Rules{Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: immutable}}}
		s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{Rules: rules})
		platform, build := imagestest.PutImage(t, s, "r", 1), imagestest.PutImage(t, s, "r", 2, "build")
		release := imagestest.PutIndex(t, s, "r", "v1", platform)
		payload := imagestest.PutBlob(t, s, "r", []byte("{}"))
		attach := func(image *db.Manifest, suffix string, count int, way permit.Way) error {
			_, err := s.PutManifest(t.Context(), "r", images.PutManifest{
				Content: imagestest.Image(t, payload, nil, slices.Repeat([]v1.Descriptor{payload}, count)...),
				Tags:    []string{images.DigestTag(image.Digest) + suffix}, Way: way,
			})
			return err
		}
		const tooMany = images.MaxSignatures + 1
		require.NoError(t, attach(release, ".sig", images.MaxSignatures, permit.Client))
		for _, image := range []*db.Manifest{release, platform} {
			err := attach(image, ".sig", tooMany, permit.Client)
			require.ErrorIs(t, err, images.ErrDenied)
			require.ErrorContains(t, err, "33 signatures of the immutable tag v1")
		}
		require.NoError(t, attach(build, ".sig", tooMany, permit.Client), "the image is no release")
		require.NoError(t, attach(release, ".att", tooMany, permit.Client), "attestations hide no signature")
		require.NoError(t, attach(platform, ".sig", tooMany, permit.FileImport), "an import copies what its source has")
	}
}
