package follow_test

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

func (s *site) pull(repository string, m *images.Manifest) {
	s.Pulled(repository, m.Digest)
	require.NoError(s.t, s.StorePulls(s.t.Context()))
	s.clock.advance(time.Minute)
}

// countPulls returns a function that returns the pulls that have counted since its last call.
func (s *site) countPulls() (takePulls func() []digest.Digest) {
	var mu sync.Mutex
	var pulls []digest.Digest
	s.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if _, reference, ok := strings.Cut(r.URL.Path, "/manifests/"); ok && r.Header.Get(images.FollowerHeader) == "" {
			mu.Lock()
			pulls = append(pulls, digest.Digest(reference))
			mu.Unlock()
		}
		registry.ServeHTTP(w, r)
	})
	return func() (taken []digest.Digest) {
		mu.Lock()
		defer mu.Unlock()
		taken, pulls = pulls, nil
		return taken
	}
}

func (s *site) lastPull(m *images.Manifest) time.Time {
	at, err := s.LastPull(s.t.Context(), "app", m.Digest)
	require.NoError(s.t, err)
	return at
}

func TestFollowerReportsTheFirstPullOfEachDay(t *testing.T) {
	source, local := twoSites(t)
	source.clock.advance(time.Until(time.Now().Truncate(imagestest.Day).Add(imagestest.Day)))
	used, unused, deleted := source.push("app", "used"), source.push("app", "unused"), source.push("app", "deleted")
	takePulls := source.countPulls()
	f := local.follow(source, func(o *follow.Options) { o.Into, o.Deletions = "hq", false })
	pass(t, f)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), source, "app", deleted.Digest, "test"))
	for range 2 {
		local.pull("hq/app", used)
		local.pull("hq/app", deleted)
		pass(t, f)
		require.ElementsMatch(t, []digest.Digest{used.Digest, deleted.Digest}, takePulls())
		require.NotZero(t, source.lastPull(used))
		local.pull("hq/app", used)
		pass(t, f)
		require.Empty(t, takePulls())
		local.clock.advance(imagestest.Day)
	}
	require.Zero(t, source.lastPull(unused))
}

func TestFailedReportOfAPullIsRetriedEvenAfterARestart(t *testing.T) {
	source, local := twoSites(t)
	used := source.push("app", "used")
	runOnePass := func() {
		ctx, cancel := context.WithCancel(t.Context())
		began := local.clock.now()
		f := local.follow(source)
		var wg sync.WaitGroup
		wg.Go(func() { f.Run(ctx) })
		require.Eventually(t, func() bool { return f.Status().Synced.After(began) }, time.Minute, time.Millisecond)
		cancel()
		wg.Wait()
	}
	runOnePass()
	local.pull("app", used)
	source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if r.Method == http.MethodHead && r.Header.Get(images.FollowerHeader) == "" {
			http.NotFound(w, r) // as from a proxy
			return
		}
		registry.ServeHTTP(w, r)
	})
	runOnePass()
	require.Zero(t, source.lastPull(used))
	local.clock.advance(3 * imagestest.Day)
	takePulls := source.countPulls()
	runOnePass()
	require.Equal(t, []digest.Digest{used.Digest}, takePulls())
	runOnePass()
	require.Empty(t, takePulls())
}

func TestUntaggedImagesStayWhileTheSourceHasThem(t *testing.T) {
	source, local := twoSites(t)
	f := local.follow(source, withRetention, func(o *follow.Options) { o.MaxChanged = 100 })
	var pushed []*images.Manifest
	for range 3 {
		pushed = append(pushed, source.push("app", "latest"))
		pass(t, f)
	}
	pinned, deleted := pushed[0], pushed[1]
	require.NoError(t, imagestest.DeleteManifest(t.Context(), source, "app", deleted.Digest, "test"))
	local.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "overwritten", Repositories: []string{"**"}, Untagged: time.Hour}}})
	retain := func() {
		opt := follow.Options{Name: "hq", Client: remote.ClientOptions{URL: source.url, Attempts: 1}, Retention: true}
		keeper, err := follow.NewKeeper([]follow.Options{opt}, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		defer keeper.Close()
		local.clock.advance(2 * imagestest.Day)
		require.NoError(t, gc.New(local.Store, gc.Options{KeepsForSource: keeper.Keeps}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
	}

	for _, status := range []int{http.StatusNotFound, http.StatusForbidden, http.StatusBadGateway} {
		source.intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { http.Error(w, "a proxy's page", status) })
		retain()
		require.True(t, local.has("app", deleted.Digest), "status %d proves nothing", status)
	}
	source.intercept(nil)
	retain()
	require.False(t, local.has("app", deleted.Digest))
	require.True(t, local.has("app", pinned.Digest))
	require.Zero(t, source.lastPull(pinned))

	imagestest.SetPromoted(t, local.Store, "app", true)
	retain()
	require.False(t, local.has("app", pinned.Digest))
}

func TestTagsThatPredateTheFollowingCauseNoWebhook(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		var mu sync.Mutex
		var reported []string
		local.Watch(func(_ context.Context, c images.Change) {
			mu.Lock()
			defer mu.Unlock()
			reported = append(reported, c.Repository+":"+strings.Join(c.Tags, ","))
		})
		old := source.push("app", "v1", "latest")
		imagestest.Sign(t, source.Store, "app", old, ".sig", lastSeed.Add(1))
		f := local.follow(source)
		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
		require.Empty(t, reported)

		source.push("app", "v2", "latest")
		source.push("new", "v1")
		pass(t, f)
		require.Subset(t, reported, []string{"app:v2", "app:latest", "new:v1"})
	})
}

func TestFollowerKeepsTheRanksOfImportedTags(t *testing.T) {
	source, local := twoSites(t)
	source.push("app", "v2")
	rank := source.Now().Add(-imagestest.Day)
	_, err := source.PutManifest(t.Context(), "app", images.PutManifest{Content: source.push("app").Content, Tags: []string{"v1"}, Rank: rank})
	require.NoError(t, err)
	pass(t, local.follow(source))
	inventory, err := local.Inventory(t.Context(), "app")
	require.NoError(t, err)
	require.WithinDuration(t, rank, inventory.Tags[0].Rank, 0)
}
