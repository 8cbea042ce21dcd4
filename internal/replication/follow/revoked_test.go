package follow_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

// sign attaches a referrer that has the type of cosign's default format.
func (s *site) sign(image *images.Manifest) *images.Manifest {
	return imagestest.Attach(s.t, s.Store, "app", image, "vnd.dev.sigstore.bundle.v0.3+json")
}

func (s *site) remove(manifests ...*images.Manifest) {
	for _, m := range manifests {
		require.NoError(s.t, imagestest.DeleteManifest(s.t.Context(), s, "app", m.Digest, ""))
	}
}

func TestRevokedSignatureIsDeleted(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		platform := source.push("app")
		index := imagestest.PutIndex(t, source.Store, "app", "v1", platform)
		revoked, valid := source.sign(platform), source.sign(index)
		sbom := imagestest.Attach(t, source.Store, "app", index, "spdx+json")
		f := local.follow(source)
		pass(t, f)
		source.remove(revoked, sbom)

		diff, err := f.Diff(t.Context(), follow.Selection{})
		require.NoError(t, err)
		require.Equal(t, []follow.TagDiff{{Name: "app:v1", Source: index.Digest, Local: index.Digest, Revoked: string(revoked.Digest)}}, diff.Tags)
		require.False(t, diff.IsComplete())

		if source.plain {
			source.clock.advance(time.Hour)
		}
		pass(t, f)
		require.False(t, local.has("app", revoked.Digest))
		require.True(t, local.has("app", valid.Digest))
		require.True(t, local.has("app", sbom.Digest), "other referrers are kept")

		source.sign(platform)
		source.clock.advance(time.Hour)
		pass(t, f)
		require.True(t, local.has("app", revoked.Digest), "it was pushed again")
	})
}

func TestRevokedSignatureIsADifferenceWithoutDeletions(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		image, deleted := source.push("app", "v1"), source.push("app", "v2")
		legacy := imagestest.Sign(t, source.Store, "app", image, ".sig", lastSeed.Add(1))
		referrer, orphan := source.sign(image), source.sign(deleted)
		imagestest.Sign(t, source.Store, "app", deleted, ".sig", lastSeed.Add(1))
		f := local.follow(source, func(o *follow.Options) { o.Deletions = false })
		pass(t, f)
		source.remove(orphan, deleted)
		source.clock.advance(time.Hour)
		pass(t, f) // The signatures of a deleted image are kept with it.

		source.remove(referrer, legacy)
		source.clock.advance(time.Hour)
		for range 3 {
			status := f.Pass(t.Context())
			require.Equal(t, 1, status.Problems, told(status))
			require.Contains(t, told(status), "the source has revoked it")
		}
		require.True(t, local.has("app", referrer.Digest))
		accepted, err := follow.Acknowledge(t.Context(), local.Store, "hq", follow.Selection{}, false)
		require.NoError(t, err)
		require.Len(t, accepted, 2)
		pass(t, f)
	})
}

func TestManyRevocationsAreHeld(t *testing.T) {
	source, local := twoSites(t)
	var signatures []*images.Manifest
	for i := range 6 {
		signatures = append(signatures, source.sign(source.push("app", fmt.Sprint("v", i))))
	}
	f := local.follow(source)
	pass(t, f)
	source.remove(signatures...)
	requireHeldUntilConfirmed(t, f, local, signatures[0])
}

func TestSignatureThatARebuiltSourceLacksIsHeld(t *testing.T) {
	source, local := twoSites(t)
	seed := lastSeed.Add(1)
	signature := source.sign(imagestest.PutImage(t, source.Store, "app", seed, "v1"))
	f := local.follow(source)
	pass(t, f)
	source.mount(imagestest.NewMemStore(1))
	imagestest.PutImage(t, source.Store, "app", seed, "v1")
	requireHeldUntilConfirmed(t, f, local, signature)
}

func requireHeldUntilConfirmed(t *testing.T, f *follow.Follower, local *site, signature *images.Manifest) {
	for range 2 {
		require.Positive(t, f.Pass(t.Context()).Held)
		require.True(t, local.has("app", signature.Digest))
	}
	require.Contains(t, local.confirm(), "app@"+string(signature.Digest))
	pass(t, f)
	require.False(t, local.has("app", signature.Digest))
}
