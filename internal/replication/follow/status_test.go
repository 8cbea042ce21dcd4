package follow_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// run runs a follower until the returned function is called, or the test ends.
func run(t *testing.T, f *follow.Follower) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { f.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

func await(t *testing.T, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, time.Minute, time.Millisecond)
}

func awaitState(t *testing.T, f *follow.Follower, state follow.State) {
	t.Helper()
	await(t, func() bool { return f.Status().State == state })
}

func TestChangedSettingsResetStatus(t *testing.T) {
	for name, change := range map[string]func(*follow.Options){
		"url":  func(o *follow.Options) { o.Client.URL += "/" },
		"tags": func(o *follow.Options) { o.Tags = []string{"v*"} },
	} {
		t.Run(name, func(t *testing.T) {
			source, local := twoSites(t)
			source.push("app", "v1")
			f := local.follow(source)
			stop := run(t, f)
			awaitState(t, f, follow.StateInSync)
			stop()
			source.intercept(func(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() })
			f = local.follow(source, change)
			run(t, f)
			awaitState(t, f, follow.StateCopying)
		})
	}
}

func TestNothingCopiedIsNotInSync(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		source.push("shop/app", "v1")
		status := local.follow(source, func(o *follow.Options) { o.Repositories = []string{"shpo/**"} }).Pass(t.Context())
		require.Contains(t, told(status), "shpo/** the source offers no selected images")
		require.Zero(t, status.Synced)

		f := local.follow(source)
		synced := pass(t, f).Synced
		source.mount(imagestest.NewMemStore(1))
		require.Equal(t, synced, f.Pass(t.Context()).Synced)
	})
}

func TestEveryAlternativeOfAPatternMustMatch(t *testing.T) {
	source, local := twoSites(t)
	source.push("shop/app", "v1")
	f := local.follow(source, func(o *follow.Options) { o.Repositories = []string{"{shop,billing}/**"} })
	require.Contains(t, told(f.Pass(t.Context())), "billing/** the source offers no selected images")
	require.Equal(t, follow.StateAttention, f.RunningState())
	source.push("billing/api", "v1")
	pass(t, f)
}

// Polls search old images for new referrers only once an hour, so a switch could leave them behind.
func TestDiffFindsLateReferrer(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		platform := source.push("app")
		imagestest.PutIndex(t, source.Store, "app", "v1", platform)
		f := local.follow(source)
		pass(t, f)
		signature := imagestest.Attach(t, source.Store, "app", platform, "signature")
		diff, err := f.Diff(t.Context(), follow.Selection{})
		require.NoError(t, err)
		require.False(t, diff.IsComplete())
		require.Equal(t, signature.Digest, diff.Tags[0].Lacks)

		_, err = follow.Resume(t.Context(), local.Store, "hq", follow.Selection{})
		require.NoError(t, err)
		pass(t, f)
		diff, err = f.Diff(t.Context(), follow.Selection{})
		require.NoError(t, err)
		require.True(t, diff.IsComplete())
	})
}

func TestPromotedIsNotInSync(t *testing.T) {
	source, local := twoSites(t)
	source.push("a", "v1")
	source.push("b", "v1")
	f := local.follow(source)
	pass(t, f)
	_, err := follow.Promote(t.Context(), local.Store, "hq", follow.Selection{Repositories: []string{"a"}})
	require.NoError(t, err)
	run(t, f)
	awaitState(t, f, "promoted")
	require.Contains(t, told(f.Status()), "follow failback hq")
}

func TestSlowTransferStallsNoOtherImage(t *testing.T) {
	source, local := twoSites(t)
	source.push("slow", "v1")
	release := make(chan struct{})
	source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if strings.Contains(r.URL.Path, "/slow/blobs/") {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		registry.ServeHTTP(w, r)
	})
	f := local.follow(source, func(o *follow.Options) { o.Interval = 10 * time.Millisecond })
	run(t, f)
	await(t, func() bool { return strings.Contains(told(f.Status()), "slow tag v1: the image is still being copied") })
	for range 2 {
		content := imagestest.PutIndex(t, source.Store, "good", "latest", source.push("good"))
		await(t, func() bool { return readTag(local.Store, "good:latest") == content.Digest })
	}
	require.Equal(t, follow.StateCopying, f.Status().State)
	close(release)
	awaitState(t, f, follow.StateInSync)
	require.Equal(t, source.tags(), local.tags())
}

func TestRepositoryWithoutTagsIsNotClaimed(t *testing.T) {
	source, local := twoSites(t)
	source.push("app", "v1")
	source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/inventory") {
			fmt.Fprint(w, `{"tags":[]}`)
		} else {
			registry.ServeHTTP(w, r)
		}
	})
	require.Zero(t, local.follow(source).Pass(t.Context()).Repositories)
	local.push("app", "v1")
}

func TestWrongPasswordIsNamed(t *testing.T) {
	source, local := twoSites(t)
	source.restart(source.disk, api.Options{Authorize: func(*http.Request, []api.Access) (api.Grant, error) {
		return api.Grant{}, &api.Refusal{Status: http.StatusUnauthorized, Message: "wrong password"}
	}})
	require.Regexp(t, "^the source refuses the login", local.follow(source).Pass(t.Context()).Error)
}

func (s *site) acknowledge(repositories ...string) []string {
	keys, err := follow.Acknowledge(s.t.Context(), s.Store, "hq", follow.Selection{Repositories: repositories}, false)
	require.NoError(s.t, err)
	return keys
}

// A pattern for tags that do not exist yet is a problem only if the follower copies nothing.
func TestUnusedTagPattern(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		source.push("app", "latest")
		f := local.follow(source, func(o *follow.Options) { o.Tags = []string{"v*", "rc-*"} })
		require.Contains(t, told(f.Pass(t.Context())), "no tag at the source matches this pattern")

		source.push("app", "v1")
		status := pass(t, f)
		require.Zero(t, status.Differences())
		require.Contains(t, status.Advice(), "Patterns that match no tag at the source yet: rc-*.")

		source.push("app", "rc-1")
		require.Empty(t, pass(t, f).UnusedTagPatterns)
	})
}

func TestAcknowledgmentCoversOneDifference(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		ctx := t.Context()
		source.push("app", "v1")
		f := local.follow(source, func(o *follow.Options) { o.Repositories, o.Tags = []string{"app", "later"}, []string{"v*", "rc*"} })
		require.Equal(t, 1, f.Pass(ctx).Problems)
		require.Equal(t, []string{"later (unmatched)"}, local.acknowledge("later"))
		require.Equal(t, 1, pass(t, f).Acknowledged)

		breakImage := func(tag string) {
			source.disk.Lose(t, db.BlobKey(source.push("app", tag).Document().Layers[0].Digest))
			require.Contains(t, told(f.Pass(ctx)), "app tag "+tag+": the referenced blob")
			require.Equal(t, []string{"app tag " + tag + " (failed)"}, local.acknowledge())
			pass(t, f)
		}
		breakImage("v2")
		breakImage("v3")

		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.HasPrefix(r.URL.Path, "/v2/app/") {
				w.WriteHeader(http.StatusForbidden)
			} else {
				registry.ServeHTTP(w, r)
			}
		})
		f = local.follow(source)
		require.Equal(t, 1, f.Pass(ctx).Problems)
		source.intercept(nil)
		require.Equal(t, 2, pass(t, f).Acknowledged, "acknowledgments outlast a restart and an outage")

		source.push("app", "v2")
		require.Equal(t, 1, pass(t, f).Acknowledged)
		breakImage("v2")
	})
}

// The source's fingerprint does not change when retention deletes local tags.
func TestRetentionIsReportedInNextPoll(t *testing.T) {
	source, local := twoSites(t)
	source.pushMany("app", 3)
	local.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "one", Repositories: []string{"**"}, Tags: []string{"*"}, Newest: 1}}})
	f := local.follow(source)
	pass(t, f)
	local.clock.advance(25 * time.Hour)
	pass(t, f)
	require.NoError(t, gc.New(local.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
	require.Equal(t, 2, pass(t, f).Missing)
	require.Equal(t, follow.StateAttention, f.RunningState())
	local.SetRules(&policy.Rules{})
	require.Zero(t, pass(t, f).Missing)
	require.Equal(t, source.tags(), local.tags())
}

func TestInvalidNamesAreReported(t *testing.T) {
	t.Parallel()
	c := new(clock)
	source, local := newSite(t, c, true), newSite(t, c, false)
	source.push("app", "v1")
	source.intercept(rewrite("/tags/list", `"v1"`, `"v1","-v2"`))
	require.Contains(t, told(local.follow(source).Pass(t.Context())), "app tag -v2: ")
	source.intercept(rewrite("/_catalog", `"app"`, `"app","App"`))
	require.Contains(t, told(local.follow(source).Pass(t.Context())), "{App ")
}

func TestAdviceForAPullRuleOfTheSource(t *testing.T) {
	refused := follow.Detail{Name: "shop/a", Message: `tag 2: hq.test: status 403 Forbidden: the pull rule "prod" refuses this image`}
	s := follow.Status{Name: "hq", Report: follow.Report{Problems: 1, Details: []follow.Detail{refused}}}
	require.Regexp(t, "under exempt .*follow acknowledge", follow.Problems(s, false)[0].Remedy)
}
