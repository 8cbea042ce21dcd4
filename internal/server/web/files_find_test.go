package web

import (
	"archive/tar"
	"bytes"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// symlinks returns a layer with links, which are given as names and targets.
func symlinks(t *testing.T, targets map[string]string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for name, target := range targets {
		require.NoError(t, w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target}))
	}
	require.NoError(t, w.Close())
	return b.Bytes()
}

func TestFindingAFile(t *testing.T) {
	s := newSite(t)
	s.layered("app", "1", nil, registrytest.Tar("etc/passwd", "123", "etc/passwd-", "12", "usr/bin/Passwd", "1234", "usr/bin/sh", "1"),
		symlinks(t, map[string]string{"bin": "usr/bin", "loop": "loop", "root": "..", "mtab": "/proc/mounts"}))
	for query, want := range map[string][]string{
		"q=passwd":           {"/usr/bin/Passwd 4 0", "/etc/passwd 3 0", "/etc/passwd- 2 0"},
		"q=PASS+etc/":        {"/etc/passwd 3 0", "/etc/passwd- 2 0"},
		"q=bin":              {"/usr/bin 5 0", "/bin 0 1"},
		"q=*ass*-":           {"/etc/passwd- 2 0"},
		"q=nothing":          nil,
		"path=/usr&q=passwd": {"/usr/bin/Passwd 4 0"},
		"path=/bin":          {"/usr/bin/Passwd 4 0", "/usr/bin/sh 1 0"},
		"path=/bin/sh":       {"/usr/bin/sh 1 0"},
		"path=/etc/passwd":   {"/etc/passwd 3 0"},
		"path=/root&q=sh":    {"/usr/bin/sh 1 0"},
		"path=/loop":         {"/loop 0 1"},
		"path=/mtab":         {"/mtab 0 1"},
	} {
		var v FilesPage
		s.view("/ui/files/app:1?"+query, &v)
		require.Equal(t, want, pathsOf(v.Entries), query)
		require.Contains(t, s.expect(http.StatusOK, "/ui/files/app:1?"+query), "Filter by name")
	}
	require.Contains(t, s.expect(http.StatusOK, "/ui/files/app:1"), `href="?path=%2Fbin">bin</a>`)
	require.Contains(t, s.expect(http.StatusOK, "/ui/files/app:1?path=/usr"), `name="path" value="/usr"`)
	require.Contains(t, s.expect(http.StatusBadRequest, "/ui/files/app:1?q="+strings.Repeat("a+", 21)), "at most 20 words")
}

func TestFiltersWithWildcards(t *testing.T) {
	s := newSite(t)
	s.layered("shop/app", "1", nil, registrytest.Tar("srv/main.js", "12", "srv/package.json", "1"))
	var v FilesPage
	s.view("/ui/files/shop/app:1?q=*.js", &v)
	require.Equal(t, []string{"/srv/main.js 2 0"}, pathsOf(v.Entries))
	require.Contains(t, s.expect(http.StatusOK, "/ui/files/shop/app:1?wait=1&q=a&path=/srv"), "The filter covers only")
	var list Repositories
	s.view("/ui/?q=*o*p", &list)
	require.Equal(t, 1, list.Total)
}

func TestPlatformLinksKeepThePath(t *testing.T) {
	s := newSite(t)
	amd := s.layered("app", "amd", nil, registrytest.Tar("etc/a", "1"))
	arm := s.layered("app", "arm", nil, registrytest.Tar("etc/b", "1"))
	amd.Platform = new(amd64)
	arm.Platform = new(amd64)
	arm.Platform.Architecture = "arm64"
	s.put("app", registrytest.IndexOf(amd, arm), "ci", "1")
	require.Contains(t, s.expect(http.StatusOK, "/ui/files/app:1?path=/etc&q=a"), "?path=%2Fetc&amp;platform=linux%2Farm64&amp;q=a")
	require.Contains(t, s.expect(http.StatusOK, "/ui/compare/files?from=app:1&to=app:1&path=/etc"), "path=%2Fetc&amp;platform=linux%2Farm64")
}

func TestComparisonListsAllGrowth(t *testing.T) {
	s := newSite(t)
	remove := registrytest.Tar("app/.wh.tests", "")
	s.layered("app", "1", nil, registrytest.Tar("app/main", "1", "app/tests/a", "2"), remove)
	files := []string{"app/main", "1", "app/tests/a", "2"}
	var added int64
	for i := range pageSize + 5 {
		files = append(files, fmt.Sprint("app/tests/dump", i), strings.Repeat("x", i+1))
		added += int64(i + 1)
	}
	s.layered("app", "2", nil, registrytest.Tar(files...), remove)
	const address = "/ui/compare/files?from=app:1&to=app:2"
	var first, second, filtered FileComparison
	s.view(address, &first)
	s.view("/ui/compare/files"+first.Next, &second)
	var listed int64
	for _, c := range append(first.Hidden, second.Hidden...) {
		listed += c.Growth
	}
	require.Equal(t, []int64{added, added, 0}, []int64{listed, first.HiddenGrowth, first.Growth})
	s.view(address+"&path=/app/tests&q=dump54", &filtered)
	require.Equal(t, []HiddenChange{{Path: "/app/tests/dump54", Growth: 55, ToBytes: 55}}, filtered.Hidden)
	page := s.expect(http.StatusOK, address)
	require.Contains(t, page, "dump54")
	require.NotContains(t, page, "the same files")

	s.layered("app", "3", nil, remove, registrytest.Tar(".wh..wh..opq", ""))
	s.layered("app", "4", nil, registrytest.Tar("a", ""), registrytest.Tar(".wh..wh..opq", ""))
	for _, path := range []string{"/ui/files/app:4", "/ui/compare/files?from=app:3&to=app:4"} {
		require.Contains(t, s.expect(http.StatusOK, path, "Accept", "application/json"), "A container of app:4 may have other files")
		require.Contains(t, s.expect(http.StatusOK, path), "A container of app:4 may have other files")
	}
}

func TestPagesNoticeChangesSinceTheyWereShown(t *testing.T) {
	s := newSite(t)
	old := s.layered("shop/app", "1", nil, []byte("old"))
	s.layered("shop/app", "2", nil, []byte("other"))
	selected := regexp.MustCompile(`name="tag" value="(1@[^"]*)"`).FindStringSubmatch(s.expect(http.StatusOK, "/ui/repository/shop/app"))[1]
	query := "?repository=shop/app&tag=" + url.QueryEscape(html.UnescapeString(selected))
	s.layered("shop/app", "1", nil, []byte("new"))
	require.Contains(t, s.expect(http.StatusOK, "/ui/delete"+query), "The tag has moved")
	require.Contains(t, s.expect(http.StatusOK, "/ui/copy"+query), old.Digest.Encoded())
	require.Regexp(t, `href="/ui/image/shop/app(@|%40)sha256(:|%3[aA])`+old.Digest.Encoded()+`"><code`, s.expect(http.StatusOK, "/ui/image/shop/app:1"))

	form := s.expect(http.StatusOK, "/ui/copy?repository=shop/app&tag=2")
	deletion := url.Values{"repository": {"shop/app"}, "tag": {"2"}}
	_, afterDeletion, _ := s.post("/ui/delete", deletion)
	require.Contains(t, s.submitCopy(http.StatusNotFound, form, "other"), "The source was deleted")
	require.Contains(t, s.expect(http.StatusOK, afterDeletion), "Deleted 2.")
	s.post("/ui/undelete", deletion)
	require.NotContains(t, s.expect(http.StatusOK, afterDeletion), "Deleted 2.")

	var list Repositories
	s.view("/ui/?q=app+shop", &list)
	require.Len(t, list.Repositories, 1)
	require.Contains(t, s.expect(http.StatusOK, "/ui/search?wait=1&q=shop+app"), "1 repository for")
}
