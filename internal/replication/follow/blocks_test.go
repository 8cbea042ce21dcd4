package follow_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

func (s *site) block(m *images.Manifest, parts ...digest.Digest) {
	require.NoError(s.t, s.Block(s.t.Context(), denylist.Entry{Image: denylist.ImageName(m.Digest), Parts: parts, Reason: "a worm"}))
}

func (s *site) lift(m *images.Manifest) {
	require.NoError(s.t, s.Unblock(s.t.Context(), denylist.ImageName(m.Digest)))
}

// refuses opens the storage again, as after a restart.
func (s *site) refuses(repository string, m *images.Manifest) bool {
	restarted := s.clock.open(s.t, s.disk)
	require.NoError(s.t, restarted.ReadDenylist(s.t.Context()))
	return restarted.Denylist(s.t.Context()).OfName(denylist.Place{Repository: repository}, m.Digest) != nil
}

func keepsDeleted(o *follow.Options) { o.Deletions = false }

func TestOnlyTheSourceLiftsItsBlock(t *testing.T) {
	for name, accident := range map[string]func(source *site, bad *images.Manifest, earlier *imagestest.MemStore){
		"a purge": func(s *site, bad *images.Manifest, _ *imagestest.MemStore) {
			_, err := gc.New(s.Store, gc.Options{}).Purge(s.t.Context(), gc.Purge{Repository: "app", Digest: bad.Digest, By: images.ByPurge})
			require.NoError(s.t, err)
		},
		"a removed repository": func(s *site, _ *images.Manifest, _ *imagestest.MemStore) {
			_, err := imagestest.AsAdmin(s, "").RemoveRepository(s.t.Context(), images.RemoveRepository{Repository: "app"})
			require.NoError(s.t, err)
		},
		"a lost permission": func(s *site, bad *images.Manifest, _ *imagestest.MemStore) {
			s.lift(bad)
			s.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
				if strings.HasPrefix(r.URL.Path, "/v2/app/") {
					w.WriteHeader(http.StatusForbidden)
					return
				}
				registry.ServeHTTP(w, r)
			})
		},
		"an absent list": func(s *site, _ *images.Manifest, _ *imagestest.MemStore) {
			s.mount(imagestest.NewMemStore(1))
			s.block(s.push("app", "other"))
		},
		"a damaged list": func(s *site, _ *images.Manifest, _ *imagestest.MemStore) {
			s.disk.FlipLastBit(db.BlocksList)
			s.mount(s.disk)
		},
		"a disk from before the block": func(s *site, _ *images.Manifest, earlier *imagestest.MemStore) { s.mount(earlier) },
	} {
		t.Run(name, func(t *testing.T) {
			source, local := twoSites(t)
			bad, good := source.push("app", "bad"), source.push("app", "good")
			f := local.follow(source, keepsDeleted)
			source.block(bad)
			source.lift(bad)
			earlier := source.backup()
			pass(t, f)
			require.False(t, local.refuses("app", bad))

			source.block(bad)
			pass(t, f)
			require.True(t, local.refuses("app", bad))
			accident(source, bad, earlier)
			f.Pass(t.Context())
			local.follow(source, keepsDeleted).Pass(t.Context())
			require.True(t, local.refuses("app", bad))
			require.True(t, local.has("app", bad.Digest))
			require.False(t, local.refuses("app", good))
			require.False(t, local.refuses("own", bad))
		})
	}
}

func TestBlocksTravelAlongAChain(t *testing.T) {
	source, middle := twoSites(t)
	last := newSite(t, source.clock, false)
	hidden, bad := source.push("hidden", "1"), source.push("app", "bad")
	followers := []*follow.Follower{middle.follow(source, func(o *follow.Options) { o.Repositories = []string{"app"} }), last.follow(middle)}
	requireRefused := func(want bool) {
		t.Helper()
		for _, f := range followers {
			pass(t, f)
		}
		require.Equal(t, []bool{want, want}, []bool{middle.refuses("app", bad), last.refuses("app", bad)})
	}
	requireRefused(false)
	source.block(hidden, bad.Digest)
	source.block(bad)
	requireRefused(true)
	held, err := middle.FollowedBlocks(t.Context())
	require.NoError(t, err)
	require.NotContains(t, fmt.Sprint(held), hidden.Digest.Encoded())
	source.lift(bad)
	requireRefused(true)
	source.lift(hidden)
	requireRefused(false)
}

func TestFollowerLearnsOfABlockAfterThePurge(t *testing.T) {
	source, local := twoSites(t)
	bad := source.push("app", "bad")
	f := local.follow(source, keepsDeleted)
	pass(t, f)
	source.block(bad)
	_, err := gc.New(source.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "app", Digest: bad.Digest, By: images.ByPurge})
	require.NoError(t, err)
	f.Pass(t.Context())
	require.True(t, local.refuses("app", bad))
}
