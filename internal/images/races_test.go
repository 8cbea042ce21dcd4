package images_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// targetOf returns the digest that a tag points to, or "".
func targetOf(t *testing.T, s *images.Store, tag string) string {
	found, err := s.Tag(t.Context(), "r", tag)
	if !errors.Is(err, images.ErrTagUnknown) {
		require.NoError(t, err)
	}
	return string(found.Digest)
}

// voidPins releases all pins of a manifest, so that the next request acts like one of an earlier
// release, which ignores pins.
func voidPins(t *testing.T, s *images.Store, m *db.Manifest) {
	name := db.BackrefList("r", m.Digest)
	backrefs, err := s.Records().List(t.Context(), name)
	require.NoError(t, err)
	for e := range backrefs.WithTombstones() {
		if e.Dropped() {
			require.NoError(t, s.Records().Append(t.Context(), name, format.Drop(e.Name, e.Timestamp.After())))
		}
	}
}

// A push moves a tag to a stored index, while another registry deletes the index and its platform.
func TestRefusedPushKeepsItsTag(t *testing.T) {
	longtest.Skip(t)
	for _, isConditional := range []bool{false, true} {
		interruptEverywhere(t, func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(func())) {
			previous := imagestest.PutImage(t, s, "r", 1, "prod")
			platform := imagestest.PutImage(t, s, "r", 2)
			index := imagestest.Put(t, s, "r", imagestest.Index(t, imagestest.PointTo(platform)))
			var deletion error
			interrupt(func() {
				deletion = imagestest.DeleteManifest(t.Context(), other, "r", index.Digest, "")
				_ = imagestest.DeleteManifest(t.Context(), other, "r", platform.Digest, "")
			})
			request := images.PutManifest{Content: index.Content, Tags: []string{"prod"}}
			if isConditional {
				request.IfMatch = append(request.IfMatch, previous.Digest)
			}
			_, err := s.PutManifest(t.Context(), "r", request)
			switch {
			case err != nil:
				require.ErrorAs(t, err, new(*images.MissingError))
				require.EqualValues(t, previous.Digest, targetOf(t, other.Store, "prod"))
			case deletion != nil || targetOf(t, other.Store, "prod") != "":
				require.EqualValues(t, index.Digest, targetOf(t, other.Store, "prod"))
				_, err = other.Manifest(t.Context(), "r", platform.Digest)
				require.NoError(t, err)
			}
		})
	}
}

// Of the push of an index and the deletion of its platform, exactly one succeeds.
func TestIndexRacesWithDeletionOfPlatform(t *testing.T) {
	longtest.Skip(t)
	interruptEverywhere(t, func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(func())) {
		platform := imagestest.PutImage(t, s, "r", 1, "amd64")
		pushed := make(chan error, 1)
		push := func() {
			_, err := other.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Index(t, imagestest.PointTo(platform)), Tags: []string{"all"}})
			pushed <- err
		}
		hasRaced := false
		interrupt(func() {
			hasRaced = true
			go push()
			synctest.Wait() // until the push has ended, or waits for the deletion
		})
		deletion := imagestest.DeleteManifest(t.Context(), s, "r", platform.Digest, "")
		if !hasRaced {
			push()
		}
		if err := <-pushed; deletion == nil {
			require.ErrorAs(t, err, new(*images.MissingError))
			require.Empty(t, targetOf(t, other.Store, "all"))
		} else {
			require.NoError(t, err)
			require.EqualValues(t, platform.Digest, targetOf(t, other.Store, "amd64"))
		}
	})
}

// An index keeps its platform even if the deletion comes from an earlier release.
func TestIndexRacesWithUnpinnedDeletion(t *testing.T) {
	longtest.Skip(t)
	interruptEverywhere(t, func(t *testing.T, other *imagestest.Registry, s *images.Store, interrupt func(func())) {
		platform := imagestest.PutImage(t, s, "r", 1, "amd64")
		interrupt(func() {
			voidPins(t, other.Store, platform)
			_, _ = other.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Index(t, imagestest.PointTo(platform)), Tags: []string{"all"}})
		})
		_ = imagestest.DeleteManifest(t.Context(), s, "r", platform.Digest, "")
		if targetOf(t, other.Store, "all") != "" {
			_, err := other.Manifest(t.Context(), "r", platform.Digest)
			require.NoError(t, err)
		}
	})
}

// indexRace makes one client move a tag to the index, while another one deletes a platform. If the
// index is already stored, that client deletes the index first.
func indexRace(isStored bool) scenario {
	return func(m *model, _ uint64) {
		first, second, index := allArtifacts[0], allArtifacts[1], allArtifacts[2]
		m.goods = goods{repos: []string{"a"}, tags: []string{"t", "u"}}
		m.garbage = false
		m.need(index)
		for _, l := range m.layers {
			m.stocked = append(m.stocked, request{kind: pushBlob, repo: "a", layer: l})
		}
		put := func(a *artifact, tags ...string) request {
			return request{kind: putManifest, repo: "a", artifact: a, tags: tags}
		}
		m.stocked = append(m.stocked, put(first, "u"), put(second, "t"))
		m.users = m.users[:2]
		m.users[0].script = []request{put(index, "t")}
		m.users[1].script = []request{{kind: deleteManifest, repo: "a", artifact: first}}
		if isStored {
			m.stocked = append(m.stocked, put(index))
			m.users[1].script = slices.Insert(m.users[1].script, 0, request{kind: deleteManifest, repo: "a", artifact: index})
		}
	}
}

// The simulation passes both races, and finds each of them if requests take no pins.
func TestModelOfIndexRaces(t *testing.T) {
	longtest.Skip(t)
	for _, isStored := range []bool{false, true} {
		modelSeeds.Check(t, simulation(indexRace(isStored), nil))
		kvtest.FindBug(t, kvtest.Seeds{First: 1, Runs: 3000}, simulation(indexRace(isStored), func(m *mutant) kv.Store { return noPins{m} }))
	}
}

// crashEverywhere kills a request before each of its writes, and then runs a conflicting request.
// The crash may delay that request until its pins expire, but must not delay a pull.
func crashEverywhere(t *testing.T, crashing, conflicting func(context.Context, *images.Store, *db.Manifest) error, message string) {
	delays, hasCrashed := 0, true
	for writes := int64(0); hasCrashed; writes++ {
		synctest.Test(t, func(t *testing.T) {
			ctx, groups := t.Context(), imagestest.NewMemStore(1)
			s := imagestest.NewStore(t, groups, db.Options{})
			image := imagestest.PutImage(t, s, "r", 1, "old")
			dying := &mortal{MemStore: groups}
			dying.left.Store(writes)
			hasCrashed = crashing(ctx, imagestest.NewStore(t, dying, db.Options{}), image) != nil

			began := time.Now()
			if _, err := s.Tagged(ctx, "r", "old"); !errors.Is(err, images.ErrManifestUnknown) {
				require.NoError(t, err)
			}
			require.Zero(t, time.Since(began), "a pull has waited")

			err := conflicting(ctx, s, image)
			if err == nil || errors.As(err, new(*images.MissingError)) {
				return
			}
			require.True(t, hasCrashed, "a finished request has kept its pin")
			require.ErrorContains(t, err, message)
			delays++
			time.Sleep(db.PendingUseTimeout)
			require.NoError(t, conflicting(ctx, s, image))
		})
	}
	require.NotZero(t, delays)
}

func TestPinsOfCrashedRequestsExpire(t *testing.T) {
	longtest.Skip(t)
	retag := func(ctx context.Context, s *images.Store, image *db.Manifest) error {
		_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: image.Content, Tags: []string{"new"}})
		return err
	}
	remove := func(ctx context.Context, s *images.Store, image *db.Manifest) error {
		return imagestest.DeleteManifest(ctx, s, "r", image.Digest, "")
	}
	pushIndex := func(ctx context.Context, s *images.Store, image *db.Manifest) error {
		_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: imagestest.Index(t, imagestest.PointTo(image))})
		return err
	}
	crashEverywhere(t, retag, remove, "is being pushed: try again later")
	crashEverywhere(t, remove, pushIndex, "is being deleted: push it again")
}

// Pins neither count as back-references, nor pile up in the list.
func TestPinsLeaveOneTombstone(t *testing.T) {
	r := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	image := imagestest.PutImage(t, r.Store, "r", 1, "latest")
	for range 20 {
		imagestest.Put(t, r.Store, "r", image.Content, "latest")
	}
	backrefs, err := r.Records().List(t.Context(), db.BackrefList("r", image.Digest))
	require.NoError(t, err)
	require.Equal(t, 1, backrefs.Len())
	names, _ := backrefs.Size()
	require.Equal(t, 2, names)
}
