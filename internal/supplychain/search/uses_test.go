package search

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/buildtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// TestModelOfUses compares the uses of every manifest with the record of generated builds.
func TestModelOfUses(t *testing.T) {
	longtest.Skip(t)
	seen := make(map[string]bool)
	seedtest.Run(t, "seed", 1, 8, func(t *testing.T, seed uint64) {
		f := newFixture(t, Options{})
		h := buildtest.New(t, seed, buildtest.Options{Store: f.images, Advance: f.advance})
		for _, visible := range []func(string) bool{everything, h.Viewer(), everything} {
			h.Play(15)
			h.Use(0)
			runs, err := running.Read(t.Context(), f.images)
			require.NoError(t, err)
			for _, m := range h.Manifests {
				if m.State != buildtest.Erased && visible(m.Repository) {
					uses, err := f.Uses(t.Context(), m.Digest, visible, runs)
					require.NoError(t, err)
					require.Empty(t, uses.Unsearched)
					onlyCopies, err := f.Copies(t.Context(), m.Digest, visible, runs)
					require.NoError(t, err)
					require.Equal(t, uses.Copies, onlyCopies.Copies)
					require.Empty(t, onlyCopies.Descendants)
					copies, descendants := h.Uses(m)
					requireUses(t, h, copies, uses.Copies, visible, seen)
					if len(uses.Unread) == 0 {
						requireUses(t, h, descendants, uses.Descendants, visible, seen)
					} else { // The collection of the image has begun.
						require.Equal(t, buildtest.Restorable, m.State)
					}
				}
			}
		}
	})
	if seedtest.IsDefault() && !t.Failed() {
		require.Equal(t, map[string]bool{"deleted": true, "cache": true, "running": true, "untagged": true}, seen)
	}
}

func requireUses(t *testing.T, h *buildtest.History, want []*buildtest.Manifest, got []UsedImage, visible func(string) bool, seen map[string]bool) {
	t.Helper()
	var wanted, listed []string
	for _, m := range want {
		isListed := slices.ContainsFunc(got, func(image UsedImage) bool { return image.Repository == m.Repository && image.Digest == m.Digest })
		if !visible(m.Repository) || (!isListed && h.IsPastRestoring(m)) {
			continue
		}
		wanted = append(wanted, fmt.Sprint(m.Repository, m.Digest, m.State == buildtest.Restorable, m.IsCache, h.TagsOf(m), h.EnvironmentsOf(m)))
	}
	for _, image := range got {
		listed = append(listed, fmt.Sprint(image.Repository, image.Digest, image.Deleted, image.BuildCache, image.Tags, image.Environments))
		require.Equal(t, image.IsIndex, image.Config == "")
		for name, holds := range map[string]bool{"deleted": image.Deleted, "cache": image.BuildCache, "running": image.Environments != nil, "untagged": image.Tags == nil} {
			seen[name] = seen[name] || holds
		}
	}
	require.ElementsMatch(t, wanted, listed, strings.Join(h.Log, "\n"))
}

func TestUsesCoverRemovedRepositoriesAndNameUnreadableOnes(t *testing.T) {
	f := newFixture(t, Options{})
	image := f.push("app", "1")
	_, err := imagestest.AsAdmin(f.images, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "app"})
	require.NoError(t, err)
	f.push("broken", "1")
	f.failReads(db.ManifestKey("broken", ""), errors.New("unreadable"))

	uses, err := f.Uses(t.Context(), image.Digest, everything, nil)
	require.NoError(t, err)
	require.Equal(t, []UsedImage{{Repository: "app", Digest: image.Digest, Config: image.Document().Config.Digest, Deleted: true}}, uses.Copies)
	require.Equal(t, []string{"broken"}, uses.Unsearched)

	uses, err = f.Uses(t.Context(), image.Digest, func(string) bool { return false }, nil)
	require.NoError(t, err)
	require.Equal(t, &Uses{}, uses)
}
