package web

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPaging(t *testing.T) {
	for _, test := range []struct {
		from, total int
		want        Paging
	}{
		{0, 0, Paging{Page: 1, Pages: 1}},
		{0, pageSize, Paging{Page: 1, Pages: 1}},
		{0, pageSize + 1, Paging{Page: 1, Pages: 2, Next: "?page=2&q=a", Last: "?page=2&q=a"}},
		{pageSize, 5 * pageSize, Paging{Page: 2, Pages: 5, Previous: "?q=a", Next: "?page=3&q=a", Last: "?page=5&q=a"}},
		{4 * pageSize, 5 * pageSize, Paging{Page: 5, Pages: 5, Previous: "?page=4&q=a"}},
		{98 * pageSize, 5 * pageSize, Paging{Page: 99, Pages: 5, Previous: "?page=5&q=a"}},
	} {
		require.Equal(t, test.want, pages(url.Values{"q": {"a"}, "done": {"x"}}, test.from, test.total, pageSize))
	}
}

// Each initial letter has a link, which leads to the page with the names that start with that
// letter.
func TestLetters(t *testing.T) {
	s := newSite(t)
	for i := range pageSize + 10 {
		s.image(fmt.Sprintf("team/%c%d", 'a'+i%3, i), "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1")
	}
	_, body := s.get("/ui/?in=team/")
	_, link, _ := strings.Cut(body, `aria-label="Letters"><span>Jump to</span><a href="`)
	require.Contains(t, link, `">a</a>`)
	_, link, _ = strings.Cut(link, `">b</a><a href="`)
	link, _, _ = strings.Cut(link, `"`)
	link = html.UnescapeString(link)
	path, anchor, _ := strings.Cut(link, "#")
	require.Equal(t, "r-team/c11", anchor)
	_, body = s.get("/ui/" + path)
	require.Contains(t, body, `id="`+anchor+`"`)
	_, body = s.get("/ui/?n=500")
	require.Equal(t, pageSize+10, strings.Count(body, "<tr id="))
	require.NotContains(t, body, `aria-label="Letters"`)
}

// Tags that point to the same image share a row, which selects them all.
func TestTagsOfOneImage(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1.0", "latest", "stable")
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("2")}, "2.0-rc1")
	_, body := s.get("/ui/repository/app?sort=version")
	require.Equal(t, 2, strings.Count(body, `<td class="tagname">`))
	require.Regexp(t, `name="tag" value="stable@sha256:\w+, latest@sha256:\w+, 1.0@sha256:\w+"`, body)
	_, body = s.get("/ui/delete?repository=app&tag=stable,+latest,+1.0")
	_, body = s.press(body, "Delete")
	require.Contains(t, body, "Deleted 3 tags.")
	require.Equal(t, 1, strings.Count(body, `<td class="tagname">`))
}

func TestHeadingsSort(t *testing.T) {
	s := newSite(t)
	for _, image := range []string{"team/c:1.10", "team/c:1.9", "team/a:1", "team/b:1", "other:1"} {
		repository, tag, _ := strings.Cut(image, ":")
		s.images.Pulled("team/a", s.image(repository, "ci", amd64, []string{"RUN"}, [][]byte{[]byte(image)}, tag).Digest)
	}
	rows := regexp.MustCompile(`class="name[^>]*[/:]([\w.]+)">`)
	for _, test := range []struct{ page, clicks, want, direction string }{
		{"/ui/?in=team/", "Name", "a b c", "ascending"},
		{"/ui/?in=team/", "Name Name", "c b a", "descending"},
		{"/ui/?in=team/", "Pushed", "c a b", "ascending"},
		{"/ui/?q=team", "Pushed Tags", "c a b", "descending"},
		{"/ui/?q=team", "Pulled", "a b c", "descending"},
		{"/ui/repository/team/c", "Tags", "1.10 1.9", "descending"},
		{"/ui/repository/team/c", "Tags Tags", "1.9 1.10", "ascending"},
	} {
		path, _, _ := strings.Cut(test.page, "?")
		body := s.expect(http.StatusOK, test.page)
		for title := range strings.FieldsSeq(test.clicks) {
			link := regexp.MustCompile(`href="([^"]*)">` + title + `</a></th>`).FindStringSubmatch(body)
			body = s.expect(http.StatusOK, path+html.UnescapeString(link[1]))
		}
		var names []string
		for _, row := range rows.FindAllStringSubmatch(body, -1) {
			names = append(names, row[1])
		}
		require.Equal(t, test.want, strings.Join(names, " "), test)
		require.Contains(t, body, `aria-sort="`+test.direction, test)
	}
}

func TestOrderByTagPutsCommitsLastAndKeepsTheCommand(t *testing.T) {
	s := newSite(t)
	for _, tag := range []string{"1.9", "1.10", "9f3a1c2", "1.2"} {
		s.build(tag, tag)
	}
	var v RepositoryPage
	s.view("/ui/repository/app?sort=version", &v)
	var tags []string
	for _, l := range v.Images {
		tags = append(tags, l.Tag)
	}
	require.Equal(t, []string{"1.10", "1.9", "1.2", "9f3a1c2"}, tags)
	require.Regexp(t, `app:1\.2$`, v.Command)
}
