package repotest

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

var (
	fencedCode      = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	inlineCode      = regexp.MustCompile("`[^`\n]*`")
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)`)
	pagePath        = regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`)
	punctuation     = regexp.MustCompile(`[^\pL\pN _-]`)
)

// anchors returns the fragments that GitHub generates for the headings of a Markdown document.
func anchors(text string) map[string]bool {
	found := map[string]bool{}
	for _, heading := range markdownHeading.FindAllStringSubmatch(fencedCode.ReplaceAllString(text, ""), -1) {
		base := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-")
		anchor := base
		for n := 1; found[anchor]; n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		found[anchor] = true
	}
	return found
}

// resolves reports whether a relative link in the Markdown file from has an existing target.
func resolves(files fs.FS, from, link string) bool {
	name, anchor, _ := strings.Cut(link, "#")
	target := from
	if name != "" {
		target = path.Join(path.Dir(from), name)
	}
	if anchor == "" || path.Ext(target) != ".md" {
		_, err := fs.Stat(files, target)
		return err == nil
	}
	text, err := fs.ReadFile(files, target)
	return err == nil && anchors(string(text))[anchor]
}

// links returns the relative links in the prose of a Markdown document.
func links(text string) (targets []string) {
	prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(text, ""), "")
	for _, link := range markdownLink.FindAllStringSubmatch(prose, -1) {
		if !strings.Contains(link[1], ":") {
			targets = append(targets, link[1])
		}
	}
	return targets
}

// brokenLinks lists the references whose page or anchor does not exist. It checks the links in
// Markdown files, and the pages that other files name, as messages, alerts, and units do.
func brokenLinks(t *testing.T, files fs.FS) (broken []string) {
	ignored := []string{".git", "dist", "registry-data", "elliptics-registry", "internal/repotest/docs_test.go"}
	require.NoError(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		skip := slices.Contains(ignored, name) || entry.Name() == "node_modules"
		if skip && entry.IsDir() {
			return fs.SkipDir
		}
		if skip || !entry.Type().IsRegular() {
			return nil
		}
		text, err := fs.ReadFile(files, name)
		if err != nil || !utf8.Valid(text) {
			return err
		}
		from, targets := ".", pagePath.FindAllString(string(text), -1)
		if path.Ext(name) == ".md" {
			from, targets = name, links(string(text))
		}
		for _, target := range targets {
			if !resolves(files, from, target) && !isPackagedLink(files, name, target) {
				broken = append(broken, name+": "+target)
			}
		}
		return nil
	}))
	return broken
}

// isPackagedLink reports whether a file of the packages names a page that they install as a
// symbolic link to an existing page.
func isPackagedLink(files fs.FS, from, page string) bool {
	contents, err := fs.ReadFile(files, path.Join(path.Dir(from), "nfpm.yaml"))
	link := regexp.MustCompile(`src: (\S+), dst: \S+/` + regexp.QuoteMeta(page) + `, type: symlink`).FindSubmatch(contents)
	return err == nil && link != nil && resolves(files, page, string(link[1]))
}

func TestLinksResolve(t *testing.T) {
	require.Empty(t, strings.Join(brokenLinks(t, repository), "\n"))
}

func TestBrokenLinksAreFound(t *testing.T) {
	files := fstest.MapFS{
		"README.md": {Data: []byte("# Top\n[ok](#top) [ok](docs) [ok](docs/a.md#the-sync-key-1) [ok](https://example.com/x) `[code](x)`\n" +
			"[bad](b.md) [bad](#bottom) [bad](docs/a.md#comment)")},
		"docs/a.md":      {Data: []byte("## The `sync` key\n## The `sync` key\n```\n# comment\n```\n[ok](../README.md) [bad](README.md)")},
		"unit/a.service": {Data: []byte("See docs/a.md#the-sync-key, docs/a.md#gone, and file:/usr/share/doc/x/docs/guide/b.md.")},
	}
	require.Equal(t, []string{
		"README.md: b.md", "README.md: #bottom", "README.md: docs/a.md#comment", "docs/a.md: README.md",
		"unit/a.service: docs/a.md#gone", "unit/a.service: docs/guide/b.md",
	}, brokenLinks(t, files))
}

func TestIndexListsEveryPage(t *testing.T) {
	index, err := fs.ReadFile(repository, "docs/README.md")
	require.NoError(t, err)
	pages, err := fs.Glob(os.DirFS(root+"/docs"), "*/*.md")
	require.NoError(t, err)
	require.NotEmpty(t, pages)
	for _, page := range pages {
		if !strings.Contains(string(index), "]("+page) {
			t.Errorf("add %s to docs/README.md", page)
		}
	}
}

// The tests that docs/design.md cites as evidence exist in the packages that it names.
func TestDesignNamesTests(t *testing.T) {
	defined := map[string]bool{}
	testFunction := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	require.NoError(t, fs.WalkDir(repository, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(repository, name)
		for _, match := range testFunction.FindAllSubmatch(source, -1) {
			defined[path.Base(path.Dir(name))+"."+string(match[1])] = true
		}
		return err
	}))
	design, err := fs.ReadFile(repository, "docs/design.md")
	require.NoError(t, err)
	cited := regexp.MustCompile("`(\\w+\\.Test\\w+)`").FindAllStringSubmatch(string(design), -1)
	require.NotEmpty(t, cited)
	for _, match := range cited {
		require.True(t, defined[match[1]], "there is no test %s", match[1])
	}
}
