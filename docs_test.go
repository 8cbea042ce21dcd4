package architecture

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

var (
	fencedCode      = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	inlineCode      = regexp.MustCompile("`[^`\n]*`")
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)`)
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

// brokenLinks lists the relative links in all Markdown files whose target does not exist.
func brokenLinks(t *testing.T, files fs.FS) (broken []string) {
	require.NoError(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if (name == ".git" || name == "dist" || path.Base(name) == "node_modules") && entry.IsDir() {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".md" {
			return err
		}
		text, err := fs.ReadFile(files, name)
		prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(string(text), ""), "")
		for _, link := range markdownLink.FindAllStringSubmatch(prose, -1) {
			if !strings.Contains(link[1], ":") && !resolves(files, name, link[1]) {
				broken = append(broken, name+": "+link[1])
			}
		}
		return err
	}))
	return broken
}

func TestMarkdownLinksResolve(t *testing.T) {
	require.Empty(t, strings.Join(brokenLinks(t, os.DirFS(".")), "\n"))
}

func TestBrokenLinksAreFound(t *testing.T) {
	files := fstest.MapFS{
		"README.md": {Data: []byte("# Top\n[ok](#top) [ok](docs) [ok](docs/a.md#the-sync-key-1) [ok](https://example.com/x) `[code](x)`\n" +
			"[bad](b.md) [bad](#bottom) [bad](docs/a.md#comment)")},
		"docs/a.md": {Data: []byte("## The `sync` key\n## The `sync` key\n```\n# comment\n```\n[ok](../README.md) [bad](README.md)")},
	}
	require.Equal(t, []string{"README.md: b.md", "README.md: #bottom", "README.md: docs/a.md#comment", "docs/a.md: README.md"}, brokenLinks(t, files))
}

// The tests that docs/design.md cites as evidence exist in the packages that it names.
func TestDesignNamesTests(t *testing.T) {
	defined := map[string]bool{}
	testFunction := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	files := os.DirFS(".")
	require.NoError(t, fs.WalkDir(files, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(files, name)
		for _, match := range testFunction.FindAllSubmatch(source, -1) {
			defined[path.Base(path.Dir(name))+"."+string(match[1])] = true
		}
		return err
	}))
	design, err := os.ReadFile("docs/design.md")
	require.NoError(t, err)
	cited := regexp.MustCompile("`(\\w+\\.Test\\w+)`").FindAllStringSubmatch(string(design), -1)
	require.NotEmpty(t, cited)
	for _, match := range cited {
		require.True(t, defined[match[1]], "there is no test %s", match[1])
	}
}
