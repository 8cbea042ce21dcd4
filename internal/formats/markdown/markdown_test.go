package markdown

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
)

var examples = map[string]string{
	"\ufeff## a\n#### b\n## c":                    "<h3>a</h3><h4>b</h4><h3>c</h3>",
	"[![build](https://a.test/b)](http://a.test)": `<p><a href="http://a.test" rel="nofollow noopener noreferrer">build</a></p>`,
	"[![](https://a.test/b)](http://a.test)":      "<p></p>",
	"[a](javascript:b) [*c*](../d) [e](//a.test)": "<p>a <em>c</em> e</p>",
	"<javascript:a> <b@a.test>":                   "<p>javascript:a b@a.test</p>",
	"<script>a</script>":                          "<!-- raw HTML omitted -->",
	"a <img src=b> `<c>`":                         "<p>a <!-- raw HTML omitted --> <code>&lt;c&gt;</code></p>",
	"|a|\n|-:|":                                   "<table><thead><tr><th>a</th></tr></thead></table>",
}

func TestRender(t *testing.T) {
	for source, want := range examples {
		html, complete := Render([]byte(source))
		require.True(t, complete, source)
		require.Equal(t, want, strings.ReplaceAll(string(html), "\n", ""))
	}
}

func FuzzRender(f *testing.F) {
	for source := range examples {
		f.Add(source)
	}
	allowed := regexp.MustCompile(`</?(p|h[3-6]|a|em|strong|del|code|pre|blockquote|[ou]l|li|[bh]r|table|thead|tbody|t[rhd])>` +
		`|<a href="https?://[^"<]*" rel="nofollow noopener noreferrer">|<ol start="\d+">|<code class="language-[^"<]*">|<!-- raw HTML omitted -->`)
	f.Fuzz(func(t *testing.T, source string) {
		html, _ := Render([]byte(source))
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
			html, complete := Render([]byte("start\n\n" + source))
			require.False(t, complete)
			require.Contains(t, html, "start")
			require.Less(t, len(html), 1<<20)
		})
	}
}
