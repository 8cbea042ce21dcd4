package upgrade_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// A converted tag ranks by its push to Distribution, until a client pushes it again.
func TestRepeatedPushRenewsAConvertedTag(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		f := newFormer(t, groups...)
		s := f.open()
		fs := driverfs.New(s)
		for _, tag := range []string{"c", "b", "a"} {
			f.image(fs, "app", tag, 10, "")
		}
		_, err := run(t, s)
		require.NoError(t, err)
		registry := newImages(t, s)
		rank := func(name string) time.Time {
			tag, err := registry.Tag(t.Context(), "app", name)
			require.NoError(t, err)
			pushed, err := registry.LastPush(t.Context(), "app", &tag)
			require.NoError(t, err)
			return pushed
		}
		requireOrder := func(tags ...string) {
			require.True(t, slices.IsSortedFunc(tags, func(a, b string) int { return rank(a).Compare(rank(b)) }), tags)
		}
		requireOrder("c", "b", "a")

		m, err := registry.Manifest(t.Context(), "app", f.tags["app:b"])
		require.NoError(t, err)
		_, err = registry.PutManifest(t.Context(), "app", images.PutManifest{Content: m.Content, Tags: []string{"b"}})
		require.NoError(t, err)
		requireOrder("c", "a", "b")
	}
}

func TestCacheOfEachVersionIsConverted(t *testing.T) {
	for _, state := range []string{"/scheduler-state.json", "/scheduler-state-v2.json", "/docker/registry/v2/proxy-lru.json"} {
		f := newFormer(t, 1)
		s := f.open()
		fs := driverfs.New(s)
		f.image(fs, "app", "1", 10, "")
		require.NoError(t, fs.Put(t.Context(), state, []byte("{}")))
		c, err := upgrade.New(s, upgrade.Options{Origin: "registry.example"})
		require.NoError(t, err)
		_, err = c.Run(t.Context())
		require.NoError(t, err, state)
		require.NoError(t, upgrade.Check(t.Context(), s), state)
		require.Empty(t, f.Keys(1, "file:"), state)
	}
}

// The first collection need not search for reviews from before the conversion, but it must still
// find all the trash of the driver.
func TestConversionStartsOnlyTheCursorOfReviews(t *testing.T) {
	f := newFormer(t, 1)
	s := f.open()
	f.image(driverfs.New(s), "app", "1", 10, "")
	_, err := run(t, s)
	require.NoError(t, err)
	reviews, err := s.Read(t.Context(), db.CollectorCursorKey)
	require.NoError(t, err)
	require.NotNil(t, reviews)
	trash, _, err := s.TrashCursor(t.Context())
	require.NoError(t, err)
	require.Zero(t, trash)
}
