package follow_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
)

// withHarbor runs a test in virtual time, with a source that imitates Harbor.
func withHarbor(t *testing.T, test func(t *testing.T, harbor *remotetest.Fake, source, local *site)) {
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, _ *follow.Follower) {
		harbor := &remotetest.Fake{Product: remotetest.Named("Harbor"), Store: source.Store, Content: source.handler.Load()}
		source.intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) { harbor.ServeHTTP(w, r) })
		test(t, harbor, source, local)
	})
}

// followAs returns a follower with the given login, which is anonymous if user is "".
func (s *site) followAs(source *site, user, password string, repositories ...string) *follow.Follower {
	return s.follow(source, func(o *follow.Options) {
		o.Repositories = repositories
		if user != "" {
			o.Client.Credentials = func(context.Context, bool) (string, string, error) { return user, password, nil }
		}
	})
}

func TestPasswordsToHarborDoNotGrowWithTheTags(t *testing.T) {
	withHarbor(t, func(t *testing.T, harbor *remotetest.Fake, source, local *site) {
		source.pushMany("shop/app", 12)
		f := local.followAs(source, remotetest.Admin, remotetest.Password, "shop/**")
		for range 3 {
			harbor.Passwords.Store(0)
			pass(t, f)
			require.Equal(t, source.tags(), local.tags())
			require.LessOrEqual(t, harbor.Passwords.Load(), int64(4))
			time.Sleep(10 * time.Minute) // The token expires.
		}
	})
}

func TestHarborIsFollowedWithoutItsTokenServer(t *testing.T) {
	withHarbor(t, func(t *testing.T, harbor *remotetest.Fake, source, local *site) {
		source.pushMany("shop/app", 3)
		attempts := 0
		source.intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			if r.URL.Path == "/token" {
				attempts++
				http.NotFound(w, r)
				return
			}
			harbor.ServeHTTP(w, r)
		})
		pass(t, local.followProject(source, "shop/**"))
		require.Equal(t, source.tags(), local.tags())
		require.Equal(t, 1, attempts)
	})
}

func TestUnlistablePatternStopsNoOther(t *testing.T) {
	withHarbor(t, func(t *testing.T, harbor *remotetest.Fake, source, local *site) {
		harbor.Public = true
		source.push("shop/app", "v1")
		source.push("base/os", "v1")
		f := local.followProject(source, "base/**", "shop/**")
		pass(t, f)
		anonymous := local.followAs(source, "", "", "typo/**", "base/**", "shop/**").Pass(t.Context())
		require.Empty(t, anonymous.Error)
		require.Equal(t, 1, anonymous.Problems, told(anonymous))

		harbor.Public = false
		source.push("shop/app", "v2")
		f = local.followProject(source, "base/**", "shop/**")
		status := f.Pass(t.Context())
		require.Equal(t, source.tags(), local.tags())
		require.Len(t, status.Details, 1)
		require.Contains(t, told(status), "base/** cannot list Harbor's project base")
		diff, err := f.Diff(t.Context(), follow.Selection{})
		require.NoError(t, err)
		require.Equal(t, []int{2, 0, 1}, []int{diff.Equal, diff.LocalOnly, len(diff.Problems)})

		accepted, err := follow.Acknowledge(t.Context(), local.Store, "hq", follow.Selection{}, false)
		require.NoError(t, err)
		require.Equal(t, []string{"base/** (not listed)"}, accepted)
		pass(t, f)

		require.Contains(t, local.followProject(source, "base/**", "typo/**").Pass(t.Context()).Error, "check that it exists")
		harbor.Public = true
		require.Contains(t, local.followAs(source, remotetest.User, "wrong", "typo/**", "shop/**").Pass(t.Context()).Error, "refuses the login")
		source.push("base/os", "v2")
		require.Zero(t, pass(t, f).Acknowledged)
		require.Equal(t, source.tags(), local.tags())

		harbor.Public = false
		_, err = follow.Promote(t.Context(), local.Store, "hq", follow.Selection{})
		require.NoError(t, err)
		_, _, err = f.Failback(t.Context(), follow.Selection{})
		require.ErrorContains(t, err, "base/os: cannot list", "it must not pass for deleted")
	})
}

func TestRobotFollowsAllProjectsOfHarbor(t *testing.T) {
	withHarbor(t, func(t *testing.T, harbor *remotetest.Fake, source, local *site) {
		harbor.Public = true
		source.push("base/os", "v1")
		for _, tag := range []string{"v2", "v1"} {
			imagestest.Sign(t, source.Store, "shop/app", source.push("shop/app", tag), ".sig", lastSeed.Add(1))
		}
		require.Contains(t, local.followAs(source, remotetest.User, "wrong", "**").Pass(t.Context()).Error, "refuses the login")
		pass(t, local.followProject(source, "**"))
		require.Equal(t, source.tags(), local.tags())

		imported, report := importProject(t, source)
		require.Equal(t, source.tags(), imported.tags())
		require.Empty(t, report.Notes, "signatures need no time")
	})
}

func TestRefusedNameIsNoDeletion(t *testing.T) {
	withHarbor(t, func(t *testing.T, harbor *remotetest.Fake, source, local *site) {
		source.push("app", "v1")
		source.intercept(nil)
		f := local.followProject(source, "app")
		pass(t, f)
		source.intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) { harbor.ServeHTTP(w, r) })
		require.Contains(t, told(f.Pass(t.Context())), "invalid repository name")
		require.Equal(t, source.tags(), local.tags())
	})
}

func TestDiffListsLocalReferrers(t *testing.T) {
	eachSource(t, func(t *testing.T, source, local *site) {
		platform := source.push("app")
		index := imagestest.PutIndex(t, source.Store, "app", "v1", platform)
		shared := imagestest.Attach(t, source.Store, "app", index, "shared")
		f := local.follow(source)
		pass(t, f)
		_, err := follow.Promote(t.Context(), local.Store, "hq", follow.Selection{})
		require.NoError(t, err)

		var want []follow.LocalReferrer
		sbom := imagestest.Attach(t, local.Store, "app", index, "spdx+json")
		want = append(want, follow.LocalReferrer{Name: "app:v1", Digest: sbom.Digest})
		for i, subject := range []*images.Manifest{platform, shared, sbom} {
			referrer := imagestest.Attach(t, local.Store, "app", subject, fmt.Sprint("note", i))
			want = append(want, follow.LocalReferrer{Name: "app:v1", Digest: referrer.Digest})
		}
		diff, err := f.Diff(t.Context(), follow.Selection{})
		require.NoError(t, err)
		require.ElementsMatch(t, want, diff.LocalReferrers)
		require.Equal(t, 1, diff.Equal)
		require.Empty(t, diff.Tags)
		require.True(t, diff.IsComplete())
	})
}
