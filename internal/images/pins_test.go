package images_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// singleNode stands for the embedded node of a single server. It needs a synctest bubble.
type singleNode struct{ started atomic.Int64 }

func (n *singleNode) restart() {
	time.Sleep(time.Second)
	n.started.Store(time.Now().UnixNano())
}

// open returns the store of a process that uses the node.
func (n *singleNode) open(t *testing.T, groups kv.Store) *images.Store {
	start := func(context.Context) time.Time { return time.Unix(0, n.started.Load()) }
	return imagestest.Open(t, groups, store.Options{NodeStart: start}, db.Options{})
}

// imageRequest is a request that concerns the image r:old.
type imageRequest func(*testing.T, *images.Store, *db.Manifest) error

func retagImage(t *testing.T, s *images.Store, image *db.Manifest) error {
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: image.Content, Tags: []string{"old"}})
	return err
}

func pushIndexOf(t *testing.T, s *images.Store, image *db.Manifest) error {
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Index(t, imagestest.PointTo(image))})
	return err
}

func deleteImage(t *testing.T, s *images.Store, image *db.Manifest) error {
	return imagestest.DeleteManifest(t.Context(), s, "r", image.Digest, "")
}

func purgeImage(t *testing.T, s *images.Store, image *db.Manifest) error {
	_, err := gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: image.Digest})
	return err
}

// afterEachCrash kills a request before each of its writes, and then calls check.
func afterEachCrash(t *testing.T, crashing imageRequest, check func(*testing.T, *singleNode, *images.Store, *db.Manifest)) {
	hasCrashed := true
	for writes := int64(0); hasCrashed; writes++ {
		synctest.Test(t, func(t *testing.T) {
			node, groups := new(singleNode), imagestest.NewMemStore(1)
			s := node.open(t, groups)
			image := imagestest.PutImage(t, s, "r", 1, "old")
			time.Sleep(time.Second)
			dying := &mortal{MemStore: groups}
			dying.left.Store(writes)
			hasCrashed = crashing(t, node.open(t, dying), image) != nil
			check(t, node, s, image)
		})
	}
}

// isDelayed reports whether only an unfinished request has caused err.
func isDelayed(err error) bool {
	used, ok := errors.AsType[*images.InUseError](err)
	return (ok && used.Pending) || errors.Is(err, images.ErrBeingDeleted) || errors.Is(err, gc.ErrPushInProgress)
}

func TestRestartEndsTheRequestsOfASingleServer(t *testing.T) {
	longtest.Skip(t)
	for name, c := range map[string]struct{ crashing, next imageRequest }{
		"deletion after a push":   {retagImage, deleteImage},
		"deletion after an index": {pushIndexOf, deleteImage},
		"index after a deletion":  {deleteImage, pushIndexOf},
		"purge after a push":      {retagImage, purgeImage},
	} {
		t.Run(name, func(t *testing.T) {
			delays := 0
			afterEachCrash(t, c.crashing, func(t *testing.T, node *singleNode, s *images.Store, image *db.Manifest) {
				dryRun := func() error {
					return s.WithScratch(func(scratch *images.Store) error { return c.next(t, scratch, image) })
				}
				before := dryRun()
				node.restart()
				predicted, err := dryRun(), c.next(t, s, image)
				require.Equal(t, predicted, err)
				if !isDelayed(before) {
					require.Equal(t, before, err, "the restart changes nothing else")
					return
				}
				delays++
				require.NoError(t, err)
			})
			require.NotZero(t, delays)
		})
	}
}

// A command pauses during the push of an index, while the server restarts and deletes the platform.
func TestCommandOutlivesTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, groups := new(singleNode), imagestest.NewMemStore(1)
		server := node.open(t, groups)
		platform := imagestest.PutImage(t, server, "r", 1)
		var once atomic.Bool
		start := func(context.Context) time.Time {
			if !once.Swap(true) { // The push has found its platform, and is about to write the index.
				node.restart()
				require.NoError(t, deleteImage(t, server, platform))
			}
			return time.Unix(0, node.started.Load())
		}
		command := imagestest.Open(t, groups, store.Options{NodeStart: start}, db.Options{})
		require.ErrorAs(t, pushIndexOf(t, command, platform), new(*images.MissingError))
	})
}

// If the wall clock goes back after the start, requests still succeed, and their pins count.
func TestPinsCountAfterTheClockGoesBack(t *testing.T) {
	for _, back := range []time.Duration{time.Minute, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			node := new(singleNode)
			node.started.Store(time.Now().Add(back).UnixNano())
			s := node.open(t, imagestest.NewMemStore(1))
			image := imagestest.PutImage(t, s, "r", 1, "old")
			pin := s.DB().NewPin(db.PushPin, db.Object{Repository: "r", Digest: image.Digest}, s.Records().Now())
			require.NoError(t, s.Records().AppendAll(t.Context(), pin.Hold()))
			require.ErrorContains(t, deleteImage(t, s, image), "is being pushed")
		})
	}
}

// The removal of an image by its only tag takes both or neither, and names only what exists.
func TestUnfinishedPushKeepsTheTagOfItsImage(t *testing.T) {
	longtest.Skip(t)
	for _, crashing := range []imageRequest{retagImage, pushIndexOf} {
		refusals := 0
		afterEachCrash(t, crashing, func(t *testing.T, _ *singleNode, s *images.Store, image *db.Manifest) {
			index, err := s.Parent(t.Context(), "r", image.Digest)
			require.NoError(t, err)
			done, err := imagestest.AsAdmin(s, "").RemoveImage(t.Context(), images.RemoveImage{Repository: "r", Tag: "old"})
			if err == nil {
				require.EqualValues(t, index, done.User)
				return
			}
			refusals++
			require.ErrorContains(t, err, "try again later")
			require.NotContains(t, err.Error()[len(image.Digest):], "sha256:")
			require.EqualValues(t, image.Digest, targetOf(t, s, "old"))
			require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "old", ""))
		})
		require.NotZero(t, refusals)
	}
}

// A purge at any step of a running push removes the image. A tag that the push then sets has a
// complete image.
func TestPurgeGoesOnBesideAPush(t *testing.T) {
	longtest.Skip(t)
	warnings := 0
	interruptEverywhere(t, func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(func())) {
		image := imagestest.PutImage(t, s, "r", 1, "old")
		interrupt(func() {
			done, err := gc.New(other.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: image.Digest})
			if !errors.Is(err, gc.ErrPushInProgress) {
				require.NoError(t, err)
			}
			_, err = other.Manifest(t.Context(), "r", image.Digest)
			require.ErrorIs(t, err, images.ErrManifestUnknown)
			if done.UnfinishedPush {
				warnings++
			}
		})
		_, _ = s.PutManifest(t.Context(), "r", images.PutManifest{Content: image.Content, Tags: []string{"new"}})
		if targetOf(t, other.Store, "new") == "" {
			return
		}
		_, err := other.Manifest(t.Context(), "r", image.Digest)
		require.NoError(t, err)
		for _, r := range image.Document().Layers {
			_, err := other.Blob(t.Context(), "r", r.Digest)
			require.NoError(t, err)
		}
	})
	require.NotZero(t, warnings)
}
