package web

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// withTeamRule signs in the lead of the team shop, which has one retention rule.
func (s *site) withTeamRule() *policy.Rules {
	rules := s.withTeams("lea")
	rules.TeamRetention = true
	shop := s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead})
	rule := teamretention.Rule{Name: "builds", Repositories: []string{"web"}, Tags: []string{"*"}, Except: []string{"stable"}, Newest: 2}
	_, err := s.handler.opt.TeamRetention.Save(s.t.Context(), shop, "", []teamretention.Rule{rule}, "lea")
	require.NoError(s.t, err)
	s.signIn("lea")
	return rules
}

func TestLeadSeesAndRemovesStoppedRules(t *testing.T) {
	for reason, stop := range map[string]func(*policy.Rules){
		"policy.teams.retention is off": func(r *policy.Rules) { r.TeamRetention = false },
		"the team is suspended":         func(r *policy.Rules) { r.Access.TeamNamespaces = nil },
	} {
		s := newSite(t)
		stop(s.withTeamRule())
		require.Contains(t, s.expect(http.StatusOK, "/ui/team/shop"), "because "+reason)
		require.Contains(t, s.expect(http.StatusOK, "/ui/team/shop/members"), "team/shop/retention")
		tab := s.expect(http.StatusOK, "/ui/team/shop/retention")
		require.Regexp(t, "(?s)because "+reason+".*resume at once.*builds.*teams/retention/remove", tab)

		status, _, body := s.post("/ui/teams/retention/remove", url.Values{"team": {"shop"}})
		require.Equal(t, http.StatusSeeOther, status, body)
		require.NotContains(t, s.expect(http.StatusOK, "/ui/team/shop"), "because "+reason)
		require.NotContains(t, s.expect(http.StatusOK, "/ui/team/shop/retention"), "builds")
	}
}

func TestPreviewNamesFollowedRepositoriesAndDroppedLimits(t *testing.T) {
	s := newSite(t)
	s.withTeamRule()
	for _, repository := range []string{"shop/copy", "shop2/copy"} {
		imagestest.PutImage(t, s.images, repository, 1, "1")
		imagestest.SetPromoted(t, s.images, repository, false)
	}
	status, _, page := s.post("/ui/teams/retention/preview", url.Values{"team": {"shop"}, "name": {"builds"}, "tags": {"*"}, "newest": {"20"}})
	require.Equal(t, http.StatusOK, status, page)
	require.Regexp(t, `(?s)keeps the newest 2\..*no longer only shop/web.*exceptions: stable.*followed repositories: shop/.*copy.*promotion`, page)
	require.NotContains(t, page, "shop2")
}

func TestRestoreWarnsOfRetention(t *testing.T) {
	s := newSite(t)
	s.images.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "a", Repositories: policy.Patterns{"app"}, Tags: policy.Patterns{"pr-*"}, Newest: 1}}})
	for tag, isMatched := range map[string]bool{"pr-1": true, "v1": false} {
		imagestest.PutImage(t, s.images, "app", 1, tag)
		require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "app", tag, "anna"))
		_, location, _ := s.post("/ui/undelete", url.Values{"repository": {"app"}, "tag": {tag}})
		require.Equal(t, isMatched, strings.Contains(s.expect(http.StatusOK, location), "may delete the tags again"), tag)
	}
}

func TestRetentionFormKeepsItsInputAfterAMistake(t *testing.T) {
	s := newSite(t)
	s.withTeamRule()
	require.Regexp(t, `(?s)“builds”" open>.*name="except" value="stable".*name="newest" value="2"`, s.expect(http.StatusOK, "/ui/team/shop/retention?edit=builds"))
	for field, typed := range map[string]string{"name": "a/b", "repositories": "shop/web", "tags": "{a}", "except": "{b}", "newest": "-1", "pushed": "14", "pulled": "1y"} {
		form := url.Values{"_form": {"team/shop/retention#teams/retention/preview/"}, "team": {"shop"}, "name": {"reviews"}, "tags": {"pr-*"}, "pulled": {"30d"}}
		form.Set(field, typed)
		status, _, page := s.post("/ui/teams/retention/preview", form)
		require.Equal(t, http.StatusBadRequest, status, field)
		_, dialog, isOpen := strings.Cut(page, `"Add a rule" open>`)
		require.True(t, isOpen, field)
		require.Regexp(t, `name="`+field+`" value="`+regexp.QuoteMeta(typed)+`" aria-invalid="true"[^>]*></label><p class="mistake"`, dialog)
		require.Contains(t, dialog, `name="tags" value="`+form.Get("tags")+`"`)
	}
}

func TestPagesShowTheForecastOfVisibleRepositories(t *testing.T) {
	s := newSite(t)
	rules := s.withTeamRule()
	rules.Retention = []policy.Retention{{Name: "month", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Pulled: 30 * imagestest.Day}}
	imagestest.PutImage(t, s.images, "shop/web", 1, "young")
	imagestest.PutImage(t, s.images, "secret/app", 2, "hidden")
	status, _, page := s.post("/ui/teams/retention/preview", url.Values{"team": {"shop"}, "name": {"builds"}, "tags": {"*"}, "pulled": {"9d"}})
	require.Equal(t, http.StatusOK, status, page)
	require.Regexp(t, `(?s)Later, retention may delete 1 tag .*unless it is pulled.*:young`, page)

	s.people.viewer = access.Viewer{Name: "bob", May: func(_, repository string) bool { return repository == "shop/web" }}
	s.view("/ui/space", new(SpacePage)) // Unlike the page, its JSON waits for the report.
	page = s.expect(http.StatusOK, "/ui/space")
	require.Regexp(t, `(?s)Retention deletes 1 tag .*unless it is pulled.*:young`, page)
	require.NotContains(t, page, "secret")
}
