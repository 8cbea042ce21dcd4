package gc_test

import (
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// The snapshots of 1764a646 have no rank for a converted tag, and its restores lose the Mtime.
func TestConvertedTagsKeepTheirOrderAfterARestore(t *testing.T) {
	for name, tc := range map[string]struct{ hasRank, hasMtime bool }{
		"an old snapshot, restored by this version": {hasMtime: true},
		"an old snapshot, restored by 1764a646":     {},
		"a new snapshot, restored by 1764a646":      {hasRank: true},
	} {
		t.Run(name, func(t *testing.T) {
			imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
				ctx := t.Context()
				original := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
				s := imagestest.NewStore(t, groups, db.Options{})
				loader, err := s.NewLoader().Repository("app")
				require.NoError(t, err)

				newestFirst := []string{"v4", "v3", "v2", "v1"}
				pushed := make(map[string]time.Time)
				for i, name := range newestFirst {
					pushed[name] = time.Now().Add(-time.Duration(i+1) * time.Hour).UTC()
					m := imagestest.PutImage(t, original, "app", uint64(i))
					imagestest.PutImage(t, s, "app", uint64(i))
					require.NoError(t, original.AdoptTag(ctx, "app", name, []db.TagChange{{Digest: m.Digest, Set: pushed[name]}}))
					tag, err := original.DB().ReadTag(ctx, "app", name)
					require.NoError(t, err)
					list, err := original.Records().List(ctx, db.TagsList("app"))
					require.NoError(t, err)
					entry, _ := list.Get(name)
					times, err := original.TagTimes(ctx, "app", tag, entry)
					require.NoError(t, err)

					saved := []db.TagChange{{Digest: tag.Digest, Set: tag.Set}}
					if tc.hasRank {
						saved[0].Rank = tag.Rank
					}
					require.NoError(t, loader.AddTag(ctx, name, saved, times, func(digest.Digest) bool { return true }))
					require.NoError(t, loader.Flush(ctx))
					if !tc.hasMtime {
						resetMtime(t, s, name)
					}
				}

				s.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "two", Repositories: []string{"app"}, Tags: []string{"*"}, Newest: 2}}})
				expired := func() (names []string) {
					require.NoError(t, gc.New(s, gc.Options{}).ApplyRetention(ctx, true, func(e gc.Expired) { names = append(names, e.Tag) }))
					slices.Sort(names)
					return names
				}
				require.Equal(t, []string{"v1", "v2"}, expired())

				inventory, err := s.Inventory(ctx, "app")
				require.NoError(t, err)
				snapshot, err := s.Snapshot(ctx)
				require.NoError(t, err)
				for _, listed := range inventory.Tags {
					state, err := s.TagState(ctx, "app", listed.Name)
					require.NoError(t, err)
					exported, err := snapshot.Repository("app").Tag(ctx, listed.Name)
					require.NoError(t, err)
					for _, rank := range []time.Time{listed.Rank, state.Rank, exported.Pushed} {
						require.WithinDuration(t, pushed[listed.Name], rank, 0)
					}
				}

				if tc.hasMtime {
					require.NoError(t, imagestest.DeleteTag(ctx, s, "app", "v1", "test"))
					_, err := s.Undelete(ctx, images.Undelete{Repository: "app", Tag: "v1"})
					require.NoError(t, err)
					require.Equal(t, []string{"v1", "v2"}, expired(), "after an undelete")
				}
				imagestest.PutImage(t, s, "app", 2, "v2")
				require.Equal(t, []string{"v1", "v3"}, expired(), "after a repeated push")
			})
		})
	}
}

// resetMtime changes a restored tag of "app" into the record that 1764a646 restores.
func resetMtime(t *testing.T, s *images.Store, name string) {
	tag, err := s.DB().ReadTag(t.Context(), "app", name)
	require.NoError(t, err)
	rec := *tag.Record
	rec.Mtime = format.Timestamp(tag.Set.UnixNano())
	require.NoError(t, s.Records().Reset(t.Context(), &rec))
}
