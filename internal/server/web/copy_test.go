package web

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// submitCopy sends the form of a copy page, with a destination unless that is "".
func (s *site) submitCopy(status int, page, destination string) string {
	s.t.Helper()
	_, page, found := strings.Cut(page, `action="/ui/copy"`)
	require.True(s.t, found)
	page, _, _ = strings.Cut(page, "</form>")
	form := url.Values{}
	for _, field := range regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	if destination != "" {
		form.Set("destination", destination)
	}
	w := registrytest.Record(s.handler, http.MethodPost, "/ui/copy", strings.NewReader(form.Encode()), "Content-Type", route.FormType, "Accept", "text/html")
	require.Equal(s.t, status, w.Code, w.Body.String())
	return w.Body.String()
}

func (s *site) pushVersion(repository, content string, tags ...string) digest.Digest {
	return s.image(repository, "ci", amd64, []string{"RUN"}, [][]byte{[]byte(content)}, tags...).Digest
}

func TestPageCopiesTheImageThatItShowed(t *testing.T) {
	s := newSite(t)
	shown := s.pushVersion("staging", "one", "1")
	link := regexp.MustCompile(`href="(/ui/copy[^"]+)"`).FindStringSubmatch(s.expect(http.StatusOK, "/ui/image/staging:1"))
	s.pushVersion("staging", "two", "1")
	form := s.expect(http.StatusOK, html.UnescapeString(link[1]))

	for destination, message := range map[string]string{"Release": "lower case", "staging": "is the source", "r.test:5000/release": "address"} {
		again := s.submitCopy(http.StatusBadRequest, form, destination)
		require.Contains(t, again, message)
		require.Contains(t, again, `value="`+destination+`"`)
	}
	require.Contains(t, s.submitCopy(http.StatusOK, form, " release:v1 "), "Copied to release")
	s.requireTag("release", "v1", shown)
}

func TestPageCopiesSelectedTags(t *testing.T) {
	s := newSite(t)
	digests := make(map[string]digest.Digest)
	for _, tag := range []string{"new", "moved", "frozen", "raced"} {
		digests[tag] = s.pushVersion("staging", tag, tag)
	}
	older := s.pushVersion("release", "older", "moved", "frozen")
	s.images.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "frozen", Repositories: policy.Patterns{"release"}, Tags: policy.Patterns{"frozen"}}}})
	form := s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=raced,+frozen&tag=moved&tag=new")
	require.Contains(t, s.submitCopy(http.StatusBadRequest, form, "release:1"), "without a tag")

	page := s.submitCopy(http.StatusOK, form, "release")
	require.Contains(t, page, "Replace images in release?")
	require.Contains(t, page, ">moved<")
	require.NotContains(t, page, ">frozen<")
	s.requireTag("release", "new", "")

	s.pushVersion("release", "older", "raced")
	for done := 1; done < 4; done++ {
		page = s.submitCopy(http.StatusOK, page, "")
		require.Contains(t, page, fmt.Sprint("finished ", done, " of 4"))
	}
	page = s.submitCopy(http.StatusOK, page, "")
	require.Regexp(t, `(?s)Copied 2 of 4 tags.*>new<.*>moved<.*replacing.*>frozen<.*is immutable.*>raced<.*meanwhile`, page)
	for tag, want := range map[string]digest.Digest{"new": digests["new"], "moved": digests["moved"], "frozen": older, "raced": older} {
		s.requireTag("release", tag, want)
	}
}

func TestPageAsksBeforeACopyPublishesOrFreezes(t *testing.T) {
	s := newSite(t)
	d := s.pushVersion("staging", "one", "1", "latest")
	s.pushVersion("public/old", "one", "1")
	s.images.SetRules(&policy.Rules{
		Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"release"}, Tags: policy.Patterns{"*"}}},
		Access: &policy.Access{Rules: []policy.AccessRule{
			{Name: "public", Repositories: policy.Patterns{"public/**"}, Pull: []string{"anonymous"}},
		}},
	})
	s.people.viewer.Users = true
	form := s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1&tag=latest")
	for destination, warning := range map[string]string{"public/app": "without a login", "release": "move or delete them: 1, latest."} {
		page := s.submitCopy(http.StatusOK, form, destination)
		require.Contains(t, page, warning)
		s.requireTag(destination, "1", "")
		s.submitCopy(http.StatusOK, s.submitCopy(http.StatusOK, page, ""), "")
		s.requireTag(destination, "latest", d)
	}
	require.Contains(t, s.submitCopy(http.StatusOK, form, "release"), "Copying to", "the tags are immutable already")
	form = s.expect(http.StatusOK, "/ui/copy?repository=public/old&tag=1")
	require.Contains(t, s.submitCopy(http.StatusOK, form, "public/new"), "Copied to", "the image is public already")
}

func TestCopyRefusesBadRequests(t *testing.T) {
	s := newSite(t, hub{}.configure)
	d := s.pushVersion("app", "one", "1")
	for source, status := range map[string]int{
		"app": 400, "App:1": 400, "app@sha256:0000000": 400, "app:" + images.DigestTag(d) + ".sig": 400,
		"app:missing": 404, "missing:1": 404, "docker.io/library/app:1": 409,
	} {
		require.Equal(t, status, s.status(http.MethodPost, "/ui/copy", map[string]string{"source": source, "destination": "copy"}), source)
	}
	s.expect(http.StatusBadRequest, "/ui/copy?repository=app")
	s.expect(http.StatusBadRequest, "/ui/copy?repository=app&digest=../1")
	s.expect(http.StatusBadRequest, "/ui/copy?repository=app"+strings.Repeat("&tag=1", maxBatch+1))
	valid := fmt.Sprintf(`"Images": [{"Digest": %q}]`, d)
	for _, batch := range []string{"null", "[", `{"Images": [{"Digest": "../1"}]}`, `{"Done": 1, ` + valid + "}", `{"Done": -1, ` + valid + "}"} {
		form := url.Values{"source": {"app"}, "destination": {"copy"}, "batch": {batch}}
		w := registrytest.Record(s.handler, http.MethodPost, "/ui/copy", strings.NewReader(form.Encode()), "Content-Type", route.FormType)
		require.Equal(t, http.StatusBadRequest, w.Code, batch)
	}
}

func TestCopyIsOfferedOnlyWhereItWorks(t *testing.T) {
	s := newSite(t)
	s.pushVersion("app", "one", "1")
	isOffered := func(viewer access.Viewer) bool {
		s.people.viewer = viewer
		inRepository := strings.Contains(s.expect(http.StatusOK, "/ui/repository/app"), "/ui/copy")
		require.Equal(t, inRepository, strings.Contains(s.expect(http.StatusOK, "/ui/image/app:1"), "/ui/copy"))
		return inRepository
	}
	viewer := viewerWho(func(permission string) bool { return permission == access.Pull })
	viewer.MaySomewhere = func(string) bool { return false }
	require.False(t, isOffered(viewer))
	viewer.MaySomewhere = nil
	require.True(t, isOffered(viewer), "the viewer may push to another repository")
	require.Contains(t, s.expect(http.StatusOK, "/ui/repository/app"), `name="tag" value="1"`)
	viewer.Why = "This registry is read-only."
	require.False(t, isOffered(viewer))
	viewer.May = func(string, string) bool { return true }
	s.people.viewer = viewer
	require.Equal(t, http.StatusForbidden, s.status(http.MethodPost, "/ui/copy", map[string]string{"source": "app:1", "destination": "copy"}))
}
