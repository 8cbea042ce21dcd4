package gc_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

func pushAndPull(a *imagestest.Registry, seed uint64) *db.Manifest {
	m := imagestest.PutImage(a.T, a.Store, "r", seed)
	a.Pulled("r", m.Digest)
	require.NoError(a.T, a.StorePulls(a.T.Context()))
	return m
}

func hasPullTime(a *imagestest.Registry, m *db.Manifest) bool {
	last, err := a.LastPull(a.T.Context(), "r", m.Digest)
	require.NoError(a.T, err)
	return !last.IsZero()
}

func purgeImage(a *imagestest.Registry, m *db.Manifest) {
	_, err := gc.New(a.Store, gc.Options{}).Purge(a.T.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
	require.NoError(a.T, err)
}

func collectNextDay(a *imagestest.Registry) {
	a.Advance(imagestest.Day)
	a.Pass(1)
}

func TestPullTimeEndsWithTheErasure(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	kept := pushAndPull(a, 1)
	deleted := pushAndPull(a, 2)
	purged := pushAndPull(a, 3)
	collectNextDay(a)
	collectNextDay(a)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", deleted.Digest, ""))
	purgeImage(a, purged)
	a.Pass(1)
	require.True(t, hasPullTime(a, deleted), "it can be undeleted")
	collectNextDay(a)
	require.False(t, hasPullTime(a, deleted))
	require.False(t, hasPullTime(a, purged))
	require.True(t, hasPullTime(a, kept))
}

func TestRecentPullTimeIsDroppedLater(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := pushAndPull(a, 1)
	purgeImage(a, m)
	a.Pass(12)
	require.True(t, hasPullTime(a, m))
	collectNextDay(a)
	require.False(t, hasPullTime(a, m))
}

func TestPullTimeStaysWhileDamageIsKnown(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	m := pushAndPull(a, 1)
	purgeImage(a, m)
	require.NoError(t, a.Records().Save(t.Context(), "other", []byte("content")))
	a.Groups.FlipLastBit("other")
	a.Records().Suspect(store.DamagedRecord, "other")
	collectNextDay(a)
	require.True(t, hasPullTime(a, m))
	a.Groups.FlipLastBit("other")
	collectNextDay(a)
	require.False(t, hasPullTime(a, m))
}

func TestPullTimeStaysWhileAGroupIsDown(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	m := pushAndPull(a, 1)
	purgeImage(a, m)
	a.Advance(2 * imagestest.Day)
	a.Groups.Stop(3)
	require.Error(t, gc.New(a.Store, gc.Options{}).DropPullTime(t.Context(), "r", m))
	require.True(t, hasPullTime(a, m))
}

// An image that is pushed and pulled again keeps its pull time, at whichever storage operation of
// the removal that happens.
func TestPullTimeSurvivesConcurrentRemoval(t *testing.T) {
	for _, age := range []time.Duration{0, 2 * imagestest.Day} {
		for at, ended := int64(0), false; !ended; at++ {
			a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
			m := pushAndPull(a, 1)
			purgeImage(a, m)
			a.Advance(age)
			storage := imagestest.NewInterrupted(a.Groups)
			collector := gc.New(a.Another(storage), gc.Options{})
			ended = true
			storage.Interrupt(at, func() {
				ended = false
				pushAndPull(a, 1)
			})
			require.NoError(t, collector.DropPullTime(t.Context(), "r", m))
			storage.Interrupt(math.MaxInt64, nil)
			if ended {
				pushAndPull(a, 1)
			}
			require.True(t, hasPullTime(a, m), "age %s, operation %d", age, at)
		}
	}
}
