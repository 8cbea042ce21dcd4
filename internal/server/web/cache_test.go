package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// cacheOf describes a cache that has been used. The first upstream has a pull limit.
func cacheOf(upstreams ...string) CacheOptions {
	opt := CacheOptions{
		Counters: func() mirror.Stats {
			return mirror.Stats{Hits: 1234, Misses: 56, Bytes: 7 << 20, Limits: []remote.Limit{{Registry: upstreams[0], Total: 100, Remaining: 76}}}
		},
		Measure: func(context.Context) (mirrorcache.Stats, error) {
			return mirrorcache.Stats{Bytes: 6 << 20, Space: 1 << 30}, nil
		},
		Losses: func(_ context.Context, isVisible func(string) bool) ([]mirror.LossReport, bool, error) {
			d := digest.FromString("withdrawn")
			all := []mirror.LossReport{
				{
					Loss:      mirror.Loss{Image: images.ImageRef{Repository: upstreams[0] + "/team/vanished", Tag: "1", Digest: d}},
					Platforms: []string{"linux/amd64"}, Protection: mirrorcache.EvictedLast,
				},
				{Loss: mirror.Loss{Image: images.ImageRef{Repository: upstreams[0] + "/team/refused", Tag: "1", Digest: d}}},
				{Loss: mirror.Loss{Image: images.ImageRef{Repository: upstreams[0] + "/team/refused", Digest: d}, IsRemoved: true, RestorableUntil: time.Now().Add(time.Hour)}},
			}
			return slices.DeleteFunc(all, func(l mirror.LossReport) bool { return !isVisible(l.Image.Repository) }), false, nil
		},
		Held: func(context.Context) ([]mirror.HeldTag, error) {
			held := mirror.HeldTag{Repository: upstreams[0] + "/team/refused", Tag: "2", Served: digest.FromString("old"), Digest: digest.FromString("new"), Reason: "unsigned"}
			return []mirror.HeldTag{held}, nil
		},
		Outage: func(_ context.Context, upstream string) string {
			return map[string]string{upstreams[0]: "it cannot be reached"}[upstream]
		},
		IsEncrypted: func(*http.Request) bool { return false },
	}
	for _, name := range upstreams {
		opt.Upstreams = append(opt.Upstreams, config.MirroredRegistry{
			Name: name, URL: "https://hidden.example.org", Login: config.Login{Username: "hidden", Password: "hidden"},
		})
	}
	return opt
}

func TestCachePageShowsFiguresOnlyToAdministrators(t *testing.T) {
	s := newSite(t, func(o *Options) { o.CachePage = cacheOf("docker.io", "ghcr.io") })
	figures := []string{"1,234", "7.0 MiB", "6.0 MiB", "1.0 GiB", "76 of 100 left", "it cannot be reached"}
	_, html := s.get("/ui/cache")
	for _, figure := range figures {
		require.Contains(t, html, figure)
	}
	require.NotContains(t, html, "hidden.example.org")

	s.people.viewer.Admin = false
	_, html = s.get("/ui/cache")
	require.Contains(t, html, "ghcr.io")
	for _, figure := range figures {
		require.NotContains(t, html, figure)
	}
	var v CachePage
	s.view("/ui/cache", &v)
	require.Nil(t, v.Usage)
	require.Equal(t, []CacheUpstream{{Name: "docker.io"}, {Name: "ghcr.io"}}, v.Upstreams)
}

func TestCachePageSurvivesAFailedMeasurement(t *testing.T) {
	s := newSite(t, func(o *Options) {
		o.CachePage = cacheOf("docker.io")
		o.CachePage.Measure = func(context.Context) (mirrorcache.Stats, error) { return mirrorcache.Stats{}, errors.New("no quorum") }
	})
	var v CachePage
	s.view("/ui/cache", &v)
	require.Equal(t, &CacheUsage{Hits: 1234, Misses: 56, ReceivedBytes: 7 << 20}, v.Usage)
}

func TestCachePageHidesOtherUpstreams(t *testing.T) {
	upstreams := []string{"docker.io", "ghcr.io", "internal.example.org"}
	s := newSite(t, func(o *Options) { o.CachePage = cacheOf(upstreams...) })
	for pattern, want := range map[string][]string{
		"**":                      upstreams,
		"*/library/*":             upstreams,
		"{docker.io,ghcr.io}/**":  upstreams[:2],
		"docker.io/library/nginx": {"docker.io"},
		"ghcr.io/{fluxcd,a}/*-?":  {"ghcr.io"},
		"*":                       nil,
		"docker.iox/**":           nil,
	} {
		rules := &policy.Access{Rules: []policy.AccessRule{
			{Name: "cache", Repositories: policy.Patterns{pattern}, Pull: []string{"anonymous"}},
			{Name: "staff", Repositories: policy.Patterns{"internal.example.org/**"}, Pull: []string{"alice"}},
		}}
		s.images.SetRules(&policy.Rules{Access: rules})
		s.people.viewer = access.Viewer{Users: true, May: func(action, repository string) bool {
			_, ok := rules.Allows(policy.User{}, repository, policy.Action(action))
			return ok
		}}
		_, html := s.get("/ui/cache")
		var shown []string
		for _, name := range upstreams {
			if strings.Contains(html, name) {
				shown = append(shown, name)
			}
		}
		require.Equal(t, want, shown, pattern)
		_, html = s.get("/ui/")
		require.Equal(t, want != nil, strings.Contains(html, `href="/ui/cache"`), pattern)
	}
}

func TestCachePageListsTheWithdrawnImagesThatTheViewerMayPull(t *testing.T) {
	s := newSite(t, func(o *Options) { o.CachePage = cacheOf("docker.io") })
	_, html := s.get("/ui/cache")
	for _, text := range []string{"vanished:1</a>", "cached for linux/amd64<small>Evicted last", "cannot be pulled", "<code>undelete</code> works until", "refused:2</a>"} {
		require.Contains(t, html, text)
	}

	s.people.viewer = access.Viewer{Users: true, May: func(_, repository string) bool { return !strings.HasSuffix(repository, "/refused") }}
	var v CachePage
	s.view("/ui/cache", &v)
	require.Len(t, v.Withdrawn, 1)
	require.Equal(t, "docker.io/team/vanished", v.Withdrawn[0].Repository)
	require.Empty(t, v.Held)
}

func TestPagesShowBlocks(t *testing.T) {
	s := newSite(t, hub{}.configure)
	isStrictFirst := func() bool {
		html := s.expect(http.StatusOK, "/ui/cache")
		return strings.Index(html, "Settings without a fallback") < strings.Index(html, "Settings with a fallback")
	}
	require.False(t, isStrictFirst())
	d := s.image(mirroredApp, "", amd64, nil, nil, "1").Digest
	image := mirroredApp + "@" + string(d)
	s.submit("/ui/mirror/block", url.Values{"image": {image}, "reason": {"hijacked"}})
	require.True(t, isStrictFirst())
	for _, reference := range []string{image, mirroredApp + ":1"} {
		html := s.expect(http.StatusNotFound, "/ui/image/"+reference)
		require.Contains(t, html, "hijacked")
		require.Contains(t, html, "unblock it")
		require.NotContains(t, html, "/ui/undelete")
	}
	require.Contains(t, s.submit("/ui/mirror/unblock", url.Values{"image": {image}}), "Its cached copy is restored.")
	s.expect(http.StatusOK, "/ui/image/"+mirroredApp+":1")

	s.submit("/ui/mirror/block", url.Values{"image": {mirroredApp + "@" + string(waitingDigest)}})
	html := s.expect(http.StatusOK, "/ui/waiting")
	require.Contains(t, html, ">blocked</a>")
	require.NotContains(t, html, "Release image")

	require.Contains(t, s.submit("/ui/mirror/block", url.Values{"image": {"docker.io/bitnami"}}), "nothing was cached under the name docker.io/bitnami")
}

func TestCachePageWording(t *testing.T) {
	s := newSite(t, func(o *Options) {
		o.CachePage = cacheOf("docker.io")
		o.CachePage.Counters = func() mirror.Stats { return mirror.Stats{Hits: 1, Misses: 2, Stale: 1} }
	})
	_, html := s.get("/ui/cache")
	for _, text := range []string{">hit<", ">misses<", ">request for a tag", `?in=docker.io/">Cached images`} {
		require.Contains(t, html, text)
	}
	beforeSettings, _, _ := strings.Cut(html, "daemon.json")
	require.Contains(t, beforeSettings, "Docker before 24.0.8")
	require.Empty(t, clientSettings(url.URL{Scheme: "http"}, []string{"ghcr.io"})[0].Caution, "these settings have no mirror")
}

// e2e.TestServeMirror gives the settings for plain HTTP to real clients.
func TestSettingsWithTLSAllowNothingInsecure(t *testing.T) {
	cache := url.URL{Scheme: "https", Host: "cache.example.org"}
	list := clientSettings(cache, []string{"docker.io"})
	require.Len(t, list, 5)
	for _, client := range append(list, strictSettings(cache, []string{"docker.io"})...) {
		require.Contains(t, client.Content, "cache.example.org", client.Name)
		require.NotRegexp(t, `insecure|http\b`, client.Content, client.Name)
	}
	require.Equal(t, "containerd", clientSettings(cache, []string{"ghcr.io"})[0].Name, "Docker needs no settings")
}
