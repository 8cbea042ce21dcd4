package images_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// interruptEverywhere runs a race on ordered batches, once for each storage operation of a request.
// The function race calls interrupt just before it sends that request to s.
func interruptEverywhere(t *testing.T, race func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(action func()))) {
	raced := true
	for operations := int64(1); raced; operations++ {
		raced = false
		synctest.Test(t, func(t *testing.T) {
			other := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
			storage := imagestest.NewInterrupted(other.Groups)
			race(t, other, imagestest.NewStore(t, orderedStore{storage}, *other.DB().Options()), func(action func()) {
				storage.Interrupt(operations, func() {
					raced = true
					action()
				})
			})
		})
	}
}

// The first push of a blob reads before it announces. It survives if the same blob is pushed to
// another repository and purged meanwhile. A purge of its own repository leaves no record without
// content, which the next push would reuse.
func TestNewBlobRacesWithPurge(t *testing.T) {
	content := imagestest.Random(70_000, 1)
	d := digest.FromBytes(content)
	for _, purged := range []string{"other", "own"} {
		interruptEverywhere(t, func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(func())) {
			interrupt(func() {
				require.NoError(t, other.Store.Records().Observe(s.Records().Now(), "the first push"))
				imagestest.PutBlob(t, other.Store, purged, content)
				_, err := gc.New(other.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: purged, Digest: d})
				if !errors.Is(err, gc.ErrPushInProgress) {
					require.NoError(t, err)
				}
			})
			imagestest.PutBlob(t, s, "own", content)
			if purged == "own" {
				imagestest.PutBlob(t, other.Store, "own", content)
			}
			require.Equal(t, content, imagestest.ReadBlob(t, other.Store, "own", d))
		})
	}
}

// A tag never points to a deleted manifest, even if the deletion ignores pins, and a quota prevents
// the manifest's restoration.
func TestNewTagRacesWithDeletion(t *testing.T) {
	for _, fillsQuota := range []bool{false, true} {
		interruptEverywhere(t, func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(func())) {
			image := imagestest.PutImage(t, s, "r", 1, "old")
			interrupt(func() {
				voidPins(t, other.Store, image)
				require.NoError(t, imagestest.DeleteManifest(t.Context(), other, "r", image.Digest, ""))
				if fillsQuota {
					s.SetRules(imagestest.Quota(policy.Quota{Name: "full", Repositories: policy.Patterns{"r"}, Bytes: 1}))
				}
			})
			_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: image.Content, Tags: []string{"new"}})
			if !fillsQuota || !errors.Is(err, db.ErrDenied) {
				require.NoError(t, err)
			}
			if _, err := other.Tag(t.Context(), "r", "new"); !errors.Is(err, images.ErrTagUnknown) {
				_, err = other.Manifest(t.Context(), "r", image.Digest)
				require.NoError(t, err)
			}
		})
	}
}
