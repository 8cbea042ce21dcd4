package gc_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func operatorPurge(t *testing.T, s *images.Store, m *db.Manifest) (gc.Purged, error) {
	return gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest, By: images.ByPurge})
}

// signedIndex pushes an index with every kind of dependent, and returns all manifests, index first.
func signedIndex(t *testing.T, s *images.Store) []*db.Manifest {
	platform := imagestest.PutImage(t, s, "r", 1)
	index := imagestest.PutIndex(t, s, "r", "v1", platform)
	sbom := imagestest.Attach(t, s, "r", platform, "sbom")
	deleted := imagestest.Attach(t, s, "r", index, "provenance")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", deleted.Digest, ""))
	return []*db.Manifest{
		index, platform, sbom, deleted, imagestest.Attach(t, s, "r", sbom, "signature"),
		imagestest.Sign(t, s, "r", index, ".att", 2), imagestest.Sign(t, s, "r", index, ".att", 3),
	}
}

func requireAllPurged(t *testing.T, a *imagestest.Registry, manifests []*db.Manifest) {
	t.Helper()
	for _, m := range manifests {
		require.ErrorIs(t, a.CheckNotPurged(t.Context(), "r", m.Digest), images.ErrPurged)
	}
	require.Empty(t, slices.Collect(a.Existing("blob:")))
	_, tags, err := a.DB().Lists(t.Context(), "r")
	require.NoError(t, err)
	require.Zero(t, tags.Len())
}

func TestPurgeRemovesTheWholeImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	all := signedIndex(t, a.Store)
	preview, err := gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: all[0].Digest, By: images.ByPurge, DryRun: true})
	require.NoError(t, err)
	done, err := operatorPurge(t, a.Store, all[0])
	require.NoError(t, err)
	require.Equal(t, preview, done)
	require.Equal(t, []digest.Digest{all[1].Digest}, done.Children)
	require.Len(t, done.Attachments, len(all)-2)
	require.Empty(t, done.Remaining)
	requireAllPurged(t, a, all)
	require.Empty(t, a.Fsck(false))
}

func TestKilledPurgeIsFinishedByTheNext(t *testing.T) {
	longtest.Skip(t)
	for at, ended := int64(1), false; !ended; at += imagestest.Stride(2) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		all := signedIndex(t, a.Store)
		storage := imagestest.NewInterrupted(a.Groups)
		storage.Interrupt(at, nil)
		purger := a.Another(storage)
		_, err := operatorPurge(t, purger, all[0])
		ended = err == nil
		require.NoError(t, purger.Records().Close())

		done, err := operatorPurge(t, a.Another(a.Groups), all[0])
		require.NoError(t, err, "after %d operations", at)
		require.Empty(t, done.Remaining, "after %d operations", at)
		requireAllPurged(t, a, all)
	}
}

// The first purge fails at one list, either in all groups or in all but one.
func TestRepeatedPurgeEmptiesTheLists(t *testing.T) {
	for _, list := range []string{db.ManifestsList("r"), db.TagsList("r")} {
		for _, reached := range []uint32{0, 1, 2, 3} {
			t.Run(fmt.Sprint(list, " reaches group ", reached), func(t *testing.T) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
				image := imagestest.PutImage(t, a.Store, "r", 1)
				imagestest.Sign(t, a.Store, "r", image, ".sig", 2)
				require.NoError(t, a.Records().Close())

				failing := a.Another(failingList{a.Groups, list, reached})
				_, err := operatorPurge(t, failing, image)
				require.ErrorContains(t, err, "killed")
				require.NoError(t, failing.Records().Close())
				repeating := a.Another(a.Groups)
				_, err = operatorPurge(t, repeating, image)
				require.NoError(t, err)
				require.NoError(t, repeating.Records().Close())

				for _, stopped := range a.Groups.Order {
					a.Groups.Stop(stopped)
					reader := a.Another(a.Groups)
					for _, name := range []string{list, db.CatalogList} {
						l, err := reader.Records().List(t.Context(), name)
						require.NoError(t, err)
						require.Zero(t, l.Len(), "%s without group %d", name, stopped)
					}
					a.Groups.Start(stopped)
				}
			})
		}
	}
}

// failingList lets the writes to one list reach only one group, or none if that is 0.
type failingList struct {
	*imagestest.MemStore
	list    string
	reached uint32
}

func (s failingList) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if key == s.list && group != s.reached {
		return errors.New("killed")
	}
	return s.MemStore.Write(ctx, group, key, w)
}

func TestPurgeKeepsWhatOthersHold(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	tagged, shared := imagestest.PutImage(t, a.Store, "r", 1, "amd64"), imagestest.PutImage(t, a.Store, "r", 2)
	index := imagestest.PutIndex(t, a.Store, "r", "v1", tagged, shared)
	other := imagestest.PutIndex(t, a.Store, "r", "v2", shared)
	signature := imagestest.Attach(t, a.Store, "r", tagged, "signature")
	imagestest.Sign(t, a.Store, "r", index, ".sbom", 3)
	sharedSBOM := imagestest.Sign(t, a.Store, "r", other, ".sbom", 3)

	done, err := operatorPurge(t, a.Store, index)
	require.NoError(t, err)
	require.ElementsMatch(t, []gc.Remaining{
		{Repository: "r", Digest: tagged.Digest, Reason: "it has the tag amd64"},
		{Repository: "r", Digest: shared.Digest, Reason: "the index " + string(other.Digest) + " lists it"},
	}, done.Remaining)
	for _, m := range []*db.Manifest{tagged, other, signature, sharedSBOM} {
		imagestest.RequireComplete(t, a.Store, "r", m)
	}

	require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "amd64", ""))
	done, err = operatorPurge(t, a.Store, index)
	require.NoError(t, err)
	require.Equal(t, []digest.Digest{tagged.Digest}, done.Children)
	require.Equal(t, []digest.Digest{signature.Digest}, done.Attachments)
	require.Len(t, done.Remaining, 1)
}

// Each request runs in the process that took the push, and in one with cold caches.
func TestEndedRequestDelaysNoRemoval(t *testing.T) {
	layer := imagestest.Random(1000, 1_000_001)
	d := digest.FromBytes(layer)
	requests := map[string]func(*testing.T, *images.Store){
		"upload":         func(t *testing.T, s *images.Store) { imagestest.PutBlob(t, s, "r", layer) },
		"chunked upload": func(t *testing.T, s *images.Store) { imagestest.StreamBlob(t, s, "r", layer) },
		"broken upload": func(t *testing.T, s *images.Store) {
			_, err := s.PutBlob(t.Context(), "r", io.MultiReader(bytes.NewReader(layer[:10]), iotest.ErrReader(io.ErrUnexpectedEOF)), d, "")
			require.Error(t, err)
		},
		"mount": func(t *testing.T, s *images.Store) {
			_, err := s.Mount(t.Context(), "r", "r", d, "")
			require.NoError(t, err)
		},
		"undelete": func(t *testing.T, s *images.Store) {
			_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "latest"})
			require.NoError(t, err)
		},
	}
	for name, request := range requests {
		for _, variant := range []string{"warm purge", "cold purge", "warm removal", "cold removal"} {
			t.Run(name+", "+variant, func(t *testing.T) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
				index := imagestest.PutIndex(t, a.Store, "r", "latest", imagestest.PutImage(t, a.Store, "r", 1))
				imagestest.PutIndex(t, a.Store, "r", "latest", imagestest.PutImage(t, a.Store, "r", 2))
				s := a.Store
				if strings.HasPrefix(variant, "cold") {
					s = a.Another(a.Groups)
				}
				request(t, s)
				if strings.HasSuffix(variant, "removal") {
					_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
					require.NoError(t, err)
					require.NoError(t, s.DeleteBlob(t.Context(), "r", d))
					return
				}
				done, err := operatorPurge(t, s, index)
				require.NoError(t, err)
				require.Contains(t, done.Gone, d)
			})
		}
	}
}
