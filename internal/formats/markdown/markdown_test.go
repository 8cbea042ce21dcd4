package markdown

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

var examples = map[string]string{
	"\ufeff## a\n#### b\n## c":                    "<h3>a</h3><h4>b</h4><h3>c</h3>",
	"[![build](https://a.test/b)](http://a.test)": `<p><a href="http://a.test" rel="nofollow noopener noreferrer">build</a></p>`,
	"[![](https://a.test/b)](http://a.test)":      "<p></p>",
	"[a](javascript:b) [*c*](../d) [e](//a.test)": "<p>a <em>c</em> e</p>",
	"<javascript:a> <b@a.test>":                   "<p>javascript:a b@a.test</p>",
	"<script>a</script>":                          "<!-- raw HTML omitted -->",
	"a <img src=b> `<c>`":                         "<p>a <!-- raw HTML omitted --> <code>&lt;c&gt;</code></p>",
	"|a|\n|-:|":                                   `<table tabindex="0"><thead><tr><th>a</th></tr></thead></table>`,
	"|a<BR />b|\n|-|":                             `<table tabindex="0"><thead><tr><th>a<br>b</th></tr></thead></table>`,
	"[a](#Use-b_c) [d](#main)\n# Use `b_c`!":      `<p><a href="#readme-use-b_c">a</a> d</p><h3 id="readme-use-b_c">Use <code>b_c</code>!</h3>`,
	"# É\n# É\n[a](#%C3%A9-1)":                    `<h3>É</h3><h3 id="readme-é-1">É</h3><p><a href="#readme-%C3%A9-1">a</a></p>`,
	"\xff\xfe#\x00 \x00\xe9\x00":                  "<h3>é</h3>",
	"\xfe\xff\x00#\x00 \x00\xe9":                  "<h3>é</h3>",
	"# caf\xe9\r\x80":                             "<h3>caf\ufffd</h3><p>\ufffd</p>",
	"é \xff":                                      "<p>é \ufffd</p>",
	"---\r\nlicense: mit\r\n---\r\na":             "<p>a</p>",
}

func TestRender(t *testing.T) {
	for source, want := range examples {
		r := Render([]byte(source))
		require.False(t, r.Cut, source)
		require.Equal(t, strings.Contains(want, "omitted"), r.OmitsHTML, source)
		require.Equal(t, strings.Contains(want, "\ufffd"), r.NotUTF8, source)
		require.Equal(t, want, strings.ReplaceAll(string(r.HTML), "\n", ""))
	}
	require.False(t, Render([]byte("<!-- toc -->\n\na <!-- b -->")).OmitsHTML)
}

func FuzzRender(f *testing.F) {
	for source := range examples {
		f.Add(source)
	}
	allowed := regexp.MustCompile(`</?(p|h[3-6]|a|em|strong|del|code|pre|blockquote|[ou]l|li|[bh]r|table|thead|tbody|t[rhd])>` +
		`|<a href="#readme-[^"<]*">|<h[3-6] id="readme-[^"<]*">|<table tabindex="0">` +
		`|<a href="https?://[^"<]*" rel="nofollow noopener noreferrer">|<ol start="\d+">|<code class="language-[^"<]*">|<!-- raw HTML omitted -->`)
	f.Fuzz(func(t *testing.T, source string) {
		html := Render([]byte(source)).HTML
		require.NotContains(t, allowed.ReplaceAllString(string(html), ""), "<")
	})
}

func TestCostlySourcesAreCut(t *testing.T) {
	longtest.Skip(t)
	repeat := strings.Repeat
	for name, source := range map[string]string{
		"long":          repeat(repeat("a", 999)+"\n", 300),
		"wide table":    repeat("|a", 4000) + "\n" + repeat("|-", 4000) + repeat("\na", 3000),
		"references":    "[a]: https://" + repeat("b", 8000) + "\n\n" + repeat(repeat("[a] ", 100)+"\n", 100),
		"nested lists":  repeat("- ", 4000) + "a" + repeat("\n", 3000),
		"blank lines":   repeat("- ", maxNesting) + "a" + repeat("\n", 100_000),
		"emphasis":      repeat(repeat("*a_ ", 1000)+"\n", 60),
		"open links":    repeat(repeat("[a](", 2000)+"\n", 30),
		"nested images": repeat("![a\n", 1000) + repeat("](b)\n", 10_000),
		"open comments": repeat("a <!-- <? "+repeat("b", 60)+"\n", 5000),
	} {
		t.Run(name, func(t *testing.T) {
			r := Render([]byte("start\n\n" + source))
			require.True(t, r.Cut)
			require.Contains(t, r.HTML, "start")
			require.Less(t, len(r.HTML), 1<<20)
		})
	}
}
