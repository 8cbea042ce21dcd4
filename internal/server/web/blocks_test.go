package web

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

func TestUnblockLiftsOnlyItsOwnRow(t *testing.T) {
	s := newSite(t)
	d := digest.FromString("malicious")
	block := func(names ...string) {
		for _, name := range names {
			require.NoError(t, s.images.Block(t.Context(), denylist.Entry{Image: name, Reason: "a worm"}))
		}
	}
	block(denylist.ImageName(d), denylist.BuiltOnName(d))
	require.Contains(t, s.expect(http.StatusOK, "/ui/blocked"), `name="only_built_on" value="true"`)
	html := s.submit("/ui/block/rm", url.Values{"image": {string(d)}, "only_built_on": {"true"}})
	require.Contains(t, html, "Lifted the block of the images that are built on "+string(d)+"; the image itself stays blocked")
	require.NotNil(t, s.images.Denylist(t.Context()).OfName(denylist.Place{}, d))

	block(denylist.BuiltOnName(d))
	html = s.submit("/ui/block/rm", url.Values{"image": {string(d)}, "built_on": {"true"}})
	require.Contains(t, html, "built on "+string(d)+", and that of "+string(d))
}

func TestIncompleteBlockIsNoSuccess(t *testing.T) {
	s := newSite(t)
	absent := string(digest.FromString("absent"))
	require.Contains(t, s.expect(http.StatusOK, "/ui/block?built_on=true&image="+absent), "covers only those that are stored now")
	html := s.submit("/ui/block/add", url.Values{"image": {absent}, "built_on": {"true"}, "reason": {"a worm"}})
	require.Regexp(t, `class="note error"[^>]*><span>The block of `+absent+` is incomplete`, html)
	require.Contains(t, s.expect(http.StatusOK, "/ui/blocked"), ">incomplete</a>")
}

func TestBlockedImagesHavePages(t *testing.T) {
	s := newSite(t)
	for i := range pageSize + 1 {
		require.NoError(t, s.images.Block(t.Context(), denylist.Entry{Image: denylist.ImageName(digest.FromString(fmt.Sprint(i)))}))
	}
	for page, want := range map[string]int{"1": pageSize, "2": 1} {
		require.Equal(t, want, strings.Count(s.expect(http.StatusOK, "/ui/blocked?page="+page), ">Unblock</button>"))
	}
}

func TestRepositoryShowsTheBlocksOfTheCache(t *testing.T) {
	s := newSite(t, hub{}.configure)
	s.image(mirroredApp, "", amd64, nil, nil, "1")
	s.submit("/ui/mirror/block", url.Values{"image": {mirroredApp + ":2"}, "reason": {"a worm"}})
	s.submit("/ui/mirror/block", url.Values{"image": {mirroredApp + "-other:2"}, "reason": {"unrelated"}})
	html := s.expect(http.StatusOK, "/ui/repository/"+mirroredApp)
	require.Regexp(t, `(?s)Blocked in the cache.*a worm`, html)
	require.NotContains(t, html, "unrelated")

	require.Contains(t, s.expect(http.StatusOK, "/ui/blocked"), "which the Cache page shows")
	proxy := newSite(t, func(o *Options) { o.Mirror.Cache = hub{} })
	require.NotContains(t, proxy.expect(http.StatusOK, "/ui/blocked"), "Cache page")
}
