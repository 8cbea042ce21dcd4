package web

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

func TestTeamFreesItsQuota(t *testing.T) {
	var audit []access.Record
	s := newSite(t, func(o *Options) { o.Audit = func(_ *http.Request, c access.Record) { audit = append(audit, c) } })
	s.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "a", Prefix: "team", Bytes: 10_000}, {Name: "b", Prefix: "other", Bytes: 10_000}}})
	for _, repository := range []string{"team/app", "other/app"} {
		s.image(repository, "ci", amd64, []string{"RUN"}, [][]byte{bytes.Repeat([]byte("x"), 5000)}, "1")
		_, err := imagestest.AsAdmin(s.images, "").RemoveImage(t.Context(), images.RemoveImage{Repository: repository, Tag: "1"})
		require.NoError(t, err)
	}
	s.people.viewer = access.Viewer{Name: "bob", May: func(action, repository string) bool {
		return action == access.Pull || strings.HasPrefix(repository, "team")
	}}

	var space SpacePage
	s.view("/ui/space", &space)
	require.Len(t, space.Quotas, 1, "bob cannot push to other/")
	require.Greater(t, space.Quotas[0].Bytes, int64(5000))
	_, body := s.get("/ui/space")
	require.Contains(t, body, "/ui/free?scope=team%2f")
	var plan FreePlan
	s.view("/ui/free?scope=team/", &plan)
	require.Equal(t, []FreeRepository{{"team/app", 1}}, plan.Repositories)
	_, body = s.get("/ui/free?scope=team/")
	require.Contains(t, body, "Remove permanently")

	s.expect(http.StatusNotFound, "/ui/free?scope=other/")
	status, _, _ := s.post("/ui/free", url.Values{"repository": {"team/app", "other/app"}})
	require.Equal(t, http.StatusForbidden, status)
	status, next, body := s.post("/ui/free", url.Values{"repository": {"team/app"}})
	require.Equal(t, http.StatusSeeOther, status, body)
	require.Contains(t, s.expect(http.StatusOK, next), "Removed 1 manifest and 2 blobs")
	require.Len(t, audit, 2)
	require.Equal(t, access.Record{Action: "purge", User: "bob", Repository: "team/app"}, audit[1])

	space = SpacePage{}
	s.view("/ui/space", &space)
	require.Zero(t, space.Quotas[0].Bytes)
	_, err := s.images.Undelete(t.Context(), images.Undelete{Repository: "other/app", Tag: "1"})
	require.NoError(t, err)
}

func TestPagesExplainWhyAViewerCannotMakeRoom(t *testing.T) {
	s := newSite(t)
	for _, layer := range []string{"old", "new"} {
		s.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte(layer)}, "latest")
	}
	for path, hint := range map[string]string{"/ui/space": "your own repositories", "/ui/untagged/team/app": "You may not delete"} {
		s.people.viewer = access.Viewer{Users: true, May: func(action, _ string) bool { return action == access.Pull }}
		_, body := s.get(path)
		require.Contains(t, body, hint)
		s.people.viewer = access.Viewer{Users: true, Name: "alice", May: func(string, string) bool { return true }}
		_, body = s.get(path)
		require.NotContains(t, body, hint)
	}
}

// Deleting a tag through the registry API does not delete the tag's image, so permanently removing
// the deleted images does not affect that image.
func TestFreePlanOmitsDeletedTags(t *testing.T) {
	s := newSite(t)
	s.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "a", Prefix: "team", Bytes: 10_000}}})
	s.people.viewer = access.Viewer{Name: "bob", May: func(string, string) bool { return true }}
	s.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "team/app", "1", ""))
	var plan FreePlan
	s.view("/ui/free?scope=team/", &plan)
	require.Equal(t, []FreeRepository{{"team/app", 0}}, plan.Repositories)
}

func TestImmutableTagsOfferNoDeletion(t *testing.T) {
	s := newSite(t)
	s.images.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "a", Repositories: policy.Patterns{"app"}, Tags: policy.Patterns{"v*"}}}})
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "v1", "latest")
	_, body := s.get("/ui/repository/app")
	require.Equal(t, 1, strings.Count(body, ">immutable<"))
	require.Contains(t, body, "Select latest")
	require.NotContains(t, body, "Select v1")
	for tag, immutable := range map[string]bool{"v1": true, "latest": false} {
		var v Image
		s.view("/ui/image/app:"+tag, &v)
		require.Equal(t, immutable, v.Immutable)
		require.Equal(t, !immutable, v.MayDelete)
	}
}

func TestListShowsPullAtOnce(t *testing.T) {
	s := newSite(t)
	s.images.Pulled("app", s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1").Digest)
	var v Repositories
	s.view("/ui/", &v)
	require.NotNil(t, v.Repositories[0].Pulled)
}

func TestAdministratorRefreshesSpaceOfEverything(t *testing.T) {
	// With a stopped clock, a refresh has no cooldown.
	s := newSite(t, func(o *Options) { o.Now = func() time.Time { return testsBegan } })
	s.people.viewer = access.Viewer{Name: "root", Admin: true, May: func(string, string) bool { return false }}
	var v SpacePage
	s.view("/ui/space", &v)
	s.image("home/leaver/app", "leaver", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	s.view("/ui/space?refresh=1", &v)
	require.Len(t, v.Repositories, 1)
	_, body := s.get("/ui/space")
	require.Contains(t, body, "no access")
}

func TestImageShowsItsLastPull(t *testing.T) {
	s := newSite(t)
	s.images.Pulled("app", s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "pulled").Digest)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("two")}, "unused")
	for range 2 { // before and after the pull is stored
		var pulled, unused Image
		s.view("/ui/image/app:pulled", &pulled)
		s.view("/ui/image/app:unused", &unused)
		require.NotZero(t, pulled.Pulled)
		require.Zero(t, unused.Pulled)
		_, body := s.get("/ui/image/app:pulled")
		require.Contains(t, body, "at most a day later")
		require.NoError(t, s.images.StorePulls(t.Context()))
	}
}

func TestRestoredTagShowsItsPush(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "1")
	var before, after RepositoryPage
	s.view("/ui/repository/app", &before)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "app", "1", "bob"))
	_, err := s.images.Undelete(t.Context(), images.Undelete{Repository: "app", Tag: "1", By: "carol"})
	require.NoError(t, err)
	s.view("/ui/repository/app", &after)
	require.Equal(t, "carol", after.Images[0].By)
	require.Equal(t, "ci", after.Images[0].PushedBy)
	require.True(t, before.Images[0].Pushed.Equal(after.Images[0].Pushed))
	_, body := s.get("/ui/repository/app")
	require.NotContains(t, body, "carol")
}

func TestSpaceSaysWhatItOmits(t *testing.T) {
	s := newSite(t)
	for i := range shownSpace + 1 {
		s.image(fmt.Sprint("team", i, "/app"), "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	}
	var v SpacePage
	s.view("/ui/space", &v)
	require.Equal(t, display.Notices{"Only 100 of the 101 namespaces are shown.", "Only 100 of the 101 repositories are shown."}, v.Notices)
	_, body := s.get("/ui/space")
	require.Contains(t, body, v.Notices[1])
}
