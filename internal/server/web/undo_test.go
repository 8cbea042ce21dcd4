package web

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

var (
	formOf  = regexp.MustCompile(`(?s)<form([^>]*)>(.*?)</form>`)
	fieldOf = regexp.MustCompile(`name="(\w+)" value="([^"]*)"`)
)

// press presses the button with a label on a page, and returns the next page.
func (s *site) press(body, label string) (status int, next string) {
	s.t.Helper()
	for _, form := range formOf.FindAllStringSubmatch(body, -1) {
		if !regexp.MustCompile(`<button[^>]*>` + label + `</button>`).MatchString(form[2]) {
			continue
		}
		_, action, _ := strings.Cut(form[1], `action="`)
		action, _, _ = strings.Cut(action, `"`)
		values := make(url.Values)
		for _, f := range fieldOf.FindAllStringSubmatch(form[2], -1) {
			values.Add(f[1], html.UnescapeString(f[2]))
		}
		if !strings.Contains(form[1], `method="post"`) {
			return s.get(action + "?" + values.Encode())
		}
		status, location, body := s.post(action, values)
		if status != http.StatusSeeOther {
			return status, body
		}
		return s.get(location)
	}
	require.Fail(s.t, "no such button", "%s in %s", label, body)
	return 0, ""
}

// requireTag checks the digest that a tag points to. An empty want means that the tag must not
// exist.
func (s *site) requireTag(repository, tag string, want digest.Digest) {
	s.t.Helper()
	now, err := s.images.Tag(s.t.Context(), repository, tag)
	if want == "" {
		require.ErrorIs(s.t, err, images.ErrTagUnknown)
		return
	}
	require.NoError(s.t, err)
	require.Equal(s.t, want, now.Digest)
}

// Moving a tag back asks for confirmation, and can be undone with one click.
func TestMoveBack(t *testing.T) {
	s := newSite(t)
	first := s.image("app", "bob", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "latest", "1")
	second := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("2")}, "latest")
	_, page := s.get("/ui/image/app:latest")
	status, question := s.press(page, "Restore")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, question, "Move latest back?")
	require.Contains(t, question, display.Short(first.Digest))
	s.requireTag("app", "latest", second.Digest)

	status, page = s.press(question, "Move back")
	require.Equal(t, http.StatusOK, status, page)
	require.Contains(t, page, "latest points to "+display.Short(first.Digest)+" now.")
	s.requireTag("app", "latest", first.Digest)
	moved, err := s.images.Tag(t.Context(), "app", "latest")
	require.NoError(t, err)
	require.Equal(t, "alice", moved.By)
	_, again := s.press(page, "Undo")
	s.requireTag("app", "latest", second.Digest)
	_, _ = s.press(again, "Undo")
	s.requireTag("app", "latest", first.Digest)

	// Neither action overwrites a concurrent push.
	third := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("3")}, "latest")
	for body, button := range map[string]string{question: "Move back", page: "Undo"} {
		status, body = s.press(strings.ReplaceAll(body, `"_once" value="`, `"_once" value="unused`), button)
		require.Equal(t, http.StatusConflict, status)
		require.Contains(t, body, "latest has changed since you opened the page.")
		s.requireTag("app", "latest", third.Digest)
	}

	for _, q := range []string{"tag=latest", "tag=latest&version=" + string(third.Digest), "tag=latest&version=x"} {
		status, _ = s.get("/ui/undelete?repository=app&" + q)
		require.Equal(t, http.StatusConflict, status, q)
	}
	s.expect(http.StatusNotFound, "/ui/undelete?repository=app&tag=none&version="+string(first.Digest))
	s.people.viewer.May = func(action, _ string) bool { return action == access.Pull }
	s.expect(http.StatusForbidden, "/ui/undelete?repository=app&tag=latest&version="+string(first.Digest))
}

// Undoing a restore deletes exactly what the restore brought back.
func TestUndoRestoration(t *testing.T) {
	s := newSite(t)
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1", "latest")
	other := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("2")}, "2")
	there := func(d digest.Digest) bool {
		_, err := s.images.Manifest(t.Context(), "app", d)
		return err == nil
	}
	_, location, _ := s.post("/ui/delete", url.Values{"repository": {"app"}, "tag": {"1", "latest"}})
	require.False(t, there(image.Digest))
	_, page := s.get(location)
	for range 2 {
		_, page = s.press(page, "Undo")
		require.Contains(t, page, "Restored.")
		s.requireTag("app", "latest", image.Digest)
		s.requireTag("app", "1", image.Digest)
		_, page = s.press(page, "Undo")
		require.Contains(t, page, "Deleted 2 tags.")
		require.False(t, there(image.Digest))
	}

	// If only the tag was restored, the image is kept.
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "app", "2", "bob"))
	_, page = s.get("/ui/image/app:2")
	_, page = s.press(page, "Restore")
	s.requireTag("app", "2", other.Digest)
	_, page = s.press(page, "Undo")
	require.Contains(t, page, "Deleted 2.")
	s.requireTag("app", "2", "")
	require.True(t, there(other.Digest))

	// Repeat with an untagged image.
	_, location, _ = s.post("/ui/delete", url.Values{"repository": {"app"}, "digest": {string(other.Digest)}})
	_, page = s.get(location)
	_, page = s.press(page, "Undo")
	require.True(t, there(other.Digest))
	_, _ = s.press(page, "Undo")
	require.False(t, there(other.Digest))
}

// The page of a deleted image reports the deletion only to users who may restore it.
func TestDeletedImagePage(t *testing.T) {
	s := newSite(t)
	tagged := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1", "latest")
	untagged := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("2")})
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("3")}, "stays")
	missing := make(map[string]string)
	for _, path := range []string{"app:1", "app@" + string(tagged.Digest), "app@" + string(untagged.Digest)} {
		for _, d := range []digest.Digest{tagged.Digest, untagged.Digest} {
			if _, err := s.images.Manifest(t.Context(), "app", d); err == nil {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "app", d, "bob"))
			}
		}
		s.handler.reports.Deleted.Changed()
		s.view("/ui/deleted", new(Deleted)) // waits until the list of deleted images is loaded
		status, page := s.get("/ui/image/" + path)
		require.Equal(t, http.StatusNotFound, status)
		require.Contains(t, page, "was deleted <time")
		if !strings.HasSuffix(path, string(untagged.Digest)) { // an untagged image does not record who deleted it
			require.Contains(t, page, "by <b>bob</b>")
		}
		require.Contains(t, page, "It can be restored for")
		status, missing[path] = s.get("/ui/image/"+path, "Accept", "application/json")
		require.Equal(t, http.StatusNotFound, status)
		require.Contains(t, missing[path], `"error": "`)
		status, page = s.press(page, "Restore")
		require.Equal(t, http.StatusOK, status, page)
		require.Contains(t, page, "Restored.")
		if path != "app@"+string(untagged.Digest) {
			s.requireTag("app", "1", tagged.Digest)
			s.requireTag("app", "latest", tagged.Digest)
		}
	}

	s.ago.Store(-int64(400 * 24 * time.Hour))
	s.handler.opt.Now = func() time.Time { return time.Now().Add(400 * 24 * time.Hour) }
	_, page := s.get("/ui/image/app:1")
	require.Contains(t, page, "It can no longer be restored.")
	require.NotContains(t, page, ">Restore<")

	s.people.viewer.May = func(action, _ string) bool { return action != access.Push }
	for _, path := range []string{"app:1", "app:never", "app@" + string(tagged.Digest)} {
		page := s.expect(http.StatusNotFound, "/ui/image/"+path, "Accept", "application/json")
		require.NotContains(t, page, "bob")
		require.NotContains(t, page, "deleted")
	}
}

// Notices are signed, so that a forged link cannot trick a user into making a change.
func TestNoticesAreSigned(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1")
	_, location, _ := s.post("/ui/delete", url.Values{"repository": {"app"}, "tag": {"1"}})
	_, page := s.get(location)
	require.Contains(t, page, ">Undo</button>")
	for _, forged := range []string{strings.Replace(location, "tag=1", "tag=2", 1), strings.Replace(location, "seal=", "seal=A", 1), "/ui/?done=restored&repository=app&tag=1", location + "&tag=2"} {
		page := s.expect(http.StatusOK, forged)
		require.NotContains(t, page, `class="note"`, forged)
	}
}

// An error page would suggest that nothing was deleted.
func TestPartialDeletionByDigestIsReported(t *testing.T) {
	s := newSite(t)
	first := s.put("app", s.manifestWith(`{"author":"first"}`), "ci")
	used := s.put("app", s.manifestWith("{}"), "ci")
	s.put("app", registrytest.IndexOf(used), "ci")
	status, location, _ := s.post("/ui/delete", url.Values{"repository": {"app"}, "digest": {string(first.Digest), string(used.Digest)}})
	require.Equal(t, http.StatusSeeOther, status)
	_, body := s.get(location)
	require.Contains(t, body, "Deleted 1 image. 1 image could not be deleted")
}
