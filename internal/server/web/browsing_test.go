package web

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

func TestPullCommandNamesTheFilteredTagOrLatest(t *testing.T) {
	s := newSite(t)
	for _, tag := range []string{"latest", "1.5", "1.5.1", "scratch"} {
		s.pushVersion("app", tag, tag)
	}
	for filter, tag := range map[string]string{"": "latest", "1.5": "1.5", "1.": "1.5.1"} {
		var v RepositoryPage
		s.view("/ui/repository/app?q="+filter, &v)
		require.Equal(t, "docker pull registry.example.com/app:"+tag, v.Command)
	}
}

func TestFieldsAcceptWhatThePagesShow(t *testing.T) {
	s := newSite(t)
	d := s.pushVersion("shop/app", "a", "1.0")
	s.pushVersion("shop/app", "b", "2.0")
	s.pushVersion("other", "c", "1.0")
	const name = "registry.example.com/shop/app"
	for _, text := range []string{"shop/app:1.0", name + ":1.0", "docker pull " + name + ":1.0", "helm pull oci://" + name + " --version 1.0", name + "@" + string(d), display.Short(d)} {
		typed := url.QueryEscape(text)
		var tags RepositoryPage
		s.view("/ui/repository/shop/app?q="+typed, &tags)
		require.Len(t, tags.Images, 1, text)
		require.Equal(t, d, tags.Images[0].Digest, text)
		require.Contains(t, s.expect(http.StatusOK, "/ui/compare?repository=shop/app&to=shop/app:2.0&from="+typed, "Accept", route.JSONType), d, text)
		var found SearchPage
		s.view("/ui/search?q="+typed, &found)
		require.Len(t, found.Hits, 1, text)
		if text != display.Short(d) {
			var list Repositories
			s.view("/ui/?q="+typed, &list)
			require.Equal(t, 1, list.Total, text)
		}
	}
}

func TestLongListOfRepositories(t *testing.T) {
	s := newSite(t)
	s.pushVersion("bulk", "a", "1")
	for i := range pageSize + 1 {
		s.pushVersion(fmt.Sprint("bulk/", i), "a", "1")
	}
	s.pushVersion("other/bulk", "a", "1")
	s.handler.reports.Catalog.Names.Get(t.Context(), time.Minute)
	s.expect(http.StatusOK, "/ui/?in=bulk")
	require.Contains(t, s.expect(http.StatusOK, "/ui/?q=bulk"), "?in=other%2f&amp;q=bulk")
	require.Contains(t, s.expect(http.StatusOK, "/ui/?page=9"), "Page 2 of 2")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/repository/bulk?page=9"), "has no tags")

	newest := func() string {
		var list Repositories
		s.view("/ui/", &list)
		return list.Repositories[0].Name
	}
	s.pushVersion("bulk", "b", "2")
	s.handler.Changed("bulk")
	require.Equal(t, "bulk", newest())
	for _, action := range []string{"/ui/delete", "/ui/undelete"} {
		s.submit(action, url.Values{"repository": {"bulk/0"}, "tag": {"1"}})
	}
	require.Equal(t, "bulk", newest(), "a restore is not a push")
}

func TestSpaceShowsChangesThatItWasNotToldOf(t *testing.T) {
	s := newSite(t)
	s.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "app", Prefix: "app", Bytes: 1 << 20, Tags: 10}}})
	s.view("/ui/space", new(SpacePage))
	s.pushVersion("app/web", "a", "1")
	require.Eventually(t, func() bool {
		_, body := s.get("/ui/space")
		return strings.Contains(body, "1 of 10 tags") && strings.Contains(body, "repository/app/web") && strings.Contains(body, "Choose tags to delete")
	}, 30*time.Second, 10*time.Millisecond)
}

func TestFreeingNothingKeepsTheForm(t *testing.T) {
	s := newFormSite(t)
	action, values := s.open(sampleSubmission{form: "free", page: pageAt("free?scope=app/", limitApp, discards("a"))})
	values.Del("repository")
	require.Eventually(t, func() bool { // On a busy machine, the deletions are still being counted.
		status, _, body := s.post(action, values)
		return status == http.StatusBadRequest && strings.Contains(body, "Remove permanently") && strings.Contains(body, "Select between")
	}, time.Minute, time.Millisecond)
}

func TestSigningInAfterALostSessionReturnsToTheForm(t *testing.T) {
	s := newFormSite(t)
	action, values := s.open(sampleSubmission{form: "teams/add", page: pageAt("team/shop/members"), input: fields{"member": "carol"}})
	s.people.viewer = access.Viewer{Users: true, May: func(string, string) bool { return false }}
	_, _, body := s.post(action, values)
	require.Contains(t, body, "login?next=%2fui%2fteam%2fshop%2fmembers")
	require.NotContains(t, body, "teams%2fadd")
}

func TestAPreviewKeepsTheTypedRule(t *testing.T) {
	s := newFormSite(t)
	_, values := s.open(sampleSubmission{form: "teams/retention/preview/", page: rulePreview("builds")})
	require.Equal(t, []string{"builds", "*", "1"}, []string{values.Get("name"), values.Get("tags"), values.Get("newest")})
}

func TestARobotsTokenTakesShortNames(t *testing.T) {
	s := newFormSite(t)
	body := s.script("tokens/create", "for=robot:ci@shop&repositories=app,teams/shop/web,app/**,teams/bank/**")
	var v Access
	s.view("/ui/access", &v)
	require.ElementsMatch(t, []string{"teams/shop/app", "teams/shop/web", "teams/shop/app/**", "teams/bank/**"}, v.Tokens[0].Repositories)
	require.Contains(t, body, "<small>created <time")
}

func TestListsOfTokensAndPeopleHavePages(t *testing.T) {
	s := newFormSite(t)
	var users []string
	for i := range pageSize + 1 {
		users = append(users, fmt.Sprintf("user%02d", i))
		s.token("robot:" + users[i])
	}
	s.handler.opt.Users = func() ([]string, error) { return users, nil }
	for path, parameter := range map[string]string{"access": "page", "people": "file_page"} {
		first := s.expect(http.StatusOK, "/ui/"+path+"?filter=user")
		next := matches(`rel="next" href="([^"]+)"`, first)
		require.Len(t, next, 1, path)
		require.Contains(t, next[0], parameter+"=2")
		second := s.expect(http.StatusOK, next[0])
		for _, name := range users {
			require.NotEqual(t, strings.Contains(first, name), strings.Contains(second, name), "%s on %s", name, path)
		}
	}
}
