package images_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// uploadBuild returns a build for two platforms, whose blobs are in the repository "r". All builds
// share their first platform.
func uploadBuild(t *testing.T, s *images.Store, id string) registrytest.Manifest {
	build := registrytest.Build(id, registrytest.Image("cached"), registrytest.ImageFor("arm64", registrytest.Layer(id)))
	for _, part := range build.Children {
		for _, blob := range part.Blobs {
			imagestest.PutBlob(t, s, "r", blob.Content)
		}
	}
	return build
}

func putTagged(t *testing.T, s *images.Store, m registrytest.Manifest, tags ...string) error {
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: tags})
	return err
}

func TestUndeleteReturnsToThePreviousBuild(t *testing.T) {
	for seed := range uint64(6) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
			requireUndelete := func(want registrytest.Manifest) {
				t.Helper()
				_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "latest"})
				require.NoError(t, err)
				require.Equal(t, want.Digest, imagestest.Resolve(t, s, "r", "latest"), "seed %d", seed)
			}
			good, wrong := uploadBuild(t, s, "good"), uploadBuild(t, s, "wrong")
			for _, build := range []registrytest.Manifest{good, wrong} {
				for range 1 + random.IntN(3) {
					for _, i := range random.Perm(len(build.Children)) {
						require.NoError(t, putTagged(t, s, build.Children[i], "latest"))
					}
					require.NoError(t, putTagged(t, s, build, "latest"))
					time.Sleep(time.Duration(random.IntN(20)) * time.Minute)
				}
			}
			requireUndelete(good)
			_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "latest"})
			require.ErrorIs(t, err, images.ErrNotDeleted)
			require.ErrorContains(t, err, "undelete r:latest@"+string(wrong.Digest))
			_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "latest", Digest: wrong.Digest})
			require.NoError(t, err)

			// A push fails after its first attestation, and the next build succeeds.
			require.NoError(t, putTagged(t, s, uploadBuild(t, s, "failed").Children[2], "latest"))
			require.NoError(t, putTagged(t, s, good, "latest"))
			requireUndelete(wrong)

			// An image that gains further platforms later was a build of its own.
			require.NoError(t, putTagged(t, s, good.Children[0], "latest"))
			time.Sleep(time.Hour)
			require.NoError(t, putTagged(t, s, good, "latest"))
			requireUndelete(good.Children[0])
		})
	}
}

func TestPartsOfABuildUnderAnImmutableTag(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	rules := &policy.Rules{Immutable: []policy.Immutable{{Name: "all", Repositories: []string{"**"}, Tags: []string{"*"}}}}
	s.DB().SetRules(rules)
	build := uploadBuild(t, s, "release")
	for _, part := range build.Children {
		require.NoError(t, putTagged(t, s, part))
	}
	platform, legacy := build.Children[0], build.Children[2]
	artifact := registrytest.Referrer(platform, images.TypeBuildKitAttestation, legacy.Blobs[1])
	imagestest.PutBlob(t, s, "r", artifact.Blobs[0].Content)

	for tag, attestation := range map[string]registrytest.Manifest{"v1": legacy, "v2": artifact} {
		require.ErrorContains(t, putTagged(t, s, attestation, tag), "cannot be set to a BuildKit attestation")
		require.NoError(t, putTagged(t, s, build, tag), "the tag has stayed free")
		require.NoError(t, putTagged(t, s, attestation, images.DigestTag(platform.Digest)+".att"))
		_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: attestation.Content, Tags: []string{tag + "-copy"}, Imported: true, Way: permit.FileImport})
		require.NoError(t, err, "imports and followers copy what their source has")
	}

	require.NoError(t, putTagged(t, s, platform, "v3"))
	require.ErrorContains(t, putTagged(t, s, legacy, "v3"), "upgrade the client")
	require.ErrorContains(t, putTagged(t, s, build, "v3"), "lift the rule and push again")
	s.DB().SetRules(nil)
	require.NoError(t, putTagged(t, s, build, "v3"))
	require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1-copy", ""))
	s.DB().SetRules(rules)
	require.NoError(t, putTagged(t, s, build, "v3"))
	require.ErrorIs(t, putTagged(t, s, platform, "v3"), db.ErrDenied, "the repaired tag is immutable")
	_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1-copy"})
	require.NoError(t, err)
}
