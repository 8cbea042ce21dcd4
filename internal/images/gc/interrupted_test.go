package gc_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// An undelete or a conditional push reuses the timestamp of the previous version. Garbage
// collection must not mistake the resulting list entry for an orphan, at whichever storage
// operation of the request the collection runs.
func TestConditionalWritesStayListed(t *testing.T) {
	longtest.Skip(t)
	for name, set := range map[string]func(ctx context.Context, s *images.Store, m *db.Manifest) error{
		"undelete": func(ctx context.Context, s *images.Store, _ *db.Manifest) error {
			_, err := s.Undelete(ctx, images.Undelete{Repository: "r", Tag: "v1"})
			return err
		},
		"If-None-Match": func(ctx context.Context, s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: m.Content, Tags: []string{"v1"}, IfNoneMatch: []digest.Digest{"*"}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			for at, ended := int64(1), false; !ended; at += imagestest.Stride(1) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
				m := imagestest.PutImage(t, a.Store, "r", 1, "v1", "latest")
				require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "v1", ""))
				a.Advance(time.Hour)
				storage := imagestest.NewInterrupted(a.Groups)
				s := a.Another(storage)
				ended = true
				storage.Interrupt(at, func() {
					ended = false
					imagestest.RunGC(t, a.Store, gc.RunOptions{})
				})
				require.NoError(t, set(t.Context(), s, m), "after %d operations", at)
				storage.Interrupt(math.MaxInt64, nil)
				require.NoError(t, s.Records().Close())
				require.Equal(t, []string{"latest", "v1"}, imagestest.TagsOf(t, a.Store, "r"), "after %d operations", at)
				_, err := a.Tagged(t.Context(), "r", "v1")
				require.NoError(t, err, "after %d operations", at)
			}
		})
	}
}

// Removing a repository deletes the tags that existed when the removal began, even if their image
// is concurrently pushed again by digest.
func TestRemovedRepositoryWhosePushIsRepeated(t *testing.T) {
	for at, ended := int64(1), false; !ended; at += imagestest.Stride(1) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		imagestest.PutImage(t, a.Store, "r", 1, "v1")
		imagestest.PutImage(t, a.Store, "r", 2, "v2")
		a.Advance(time.Hour)
		storage := imagestest.NewInterrupted(a.Groups)
		s := a.Another(storage)
		ended = true
		storage.Interrupt(at, func() {
			ended = false
			imagestest.PutImage(t, a.Store, "r", 1)
			imagestest.PutImage(t, a.Store, "r", 3, "new")
		})
		_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		require.NoError(t, err, "after %d operations", at)
		storage.Interrupt(math.MaxInt64, nil)
		require.NoError(t, s.Records().Close())
		for _, tag := range []string{"v1", "v2"} {
			_, err := a.Tagged(t.Context(), "r", tag)
			require.ErrorIs(t, err, images.ErrManifestUnknown, "%s after %d operations", tag, at)
		}
	}
}

// One run marks and removes a blob. A push to another repository keeps the blob, at whichever
// storage operation of that run it arrives.
func TestPushDuringRemovalOfBlob(t *testing.T) {
	longtest.SkipConcurrent(t)
	for at, ended := int64(1), false; !ended; at += imagestest.Stride(1) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		blob := imagestest.PutBlob(t, a.Store, "r", []byte("layer"))
		a.Pass(7)
		a.Advance(time.Hour)
		storage := imagestest.NewInterrupted(a.Groups)
		s := a.Another(storage)
		ended = true
		storage.Interrupt(at, func() {
			ended = false
			imagestest.PutBlob(t, a.Store, "other", []byte("layer"))
		})
		result := imagestest.RunGC(t, s, gc.RunOptions{})
		storage.Interrupt(math.MaxInt64, nil)
		require.NoError(t, s.Records().Close())
		if ended {
			require.Equal(t, 1, result.Blobs)
		} else {
			require.Equal(t, "layer", string(imagestest.ReadBlob(t, a.Store, "other", blob.Digest)))
		}
	}
}
