package markdown

import (
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/yuin/goldmark/ast"
)

// idPrefix keeps the IDs of headings apart from those of the page.
const idPrefix = "readme-"

// anchors holds a document's headings by the fragments that GitHub gives them.
type anchors map[string]*ast.Heading

func anchorsOf(document ast.Node, source []byte) anchors {
	found := make(anchors)
	repeats := make(map[string]int)
	each(document, func(heading *ast.Heading) {
		var title strings.Builder
		each(heading, func(t *ast.Text) { title.Write(t.Value(source)) })
		slug := strings.Map(slugRune, title.String())
		fragment := slug
		if n := repeats[slug]; n > 0 {
			fragment += "-" + strconv.Itoa(n)
		}
		repeats[slug]++
		found[fragment] = heading
	})
	return found
}

func slugRune(r rune) rune {
	switch {
	case r == ' ':
		return '-'
	case r == '-', r == '_', unicode.In(r, unicode.Letter, unicode.Mark, unicode.Number):
		return unicode.ToLower(r)
	}
	return -1
}

// connect points a link such as "#usage" to its heading, and reports whether there is one.
func (a anchors) connect(link *ast.Link) bool {
	escaped, isLocal := strings.CutPrefix(string(link.Destination), "#")
	fragment, err := url.PathUnescape(escaped)
	fragment = strings.ToLower(fragment)
	if !isLocal || err != nil || a[fragment] == nil {
		return false
	}
	a[fragment].SetAttributeString("id", idPrefix+fragment)
	link.Destination = []byte("#" + idPrefix + fragment)
	return true
}

// each calls f for every node of one type below parent, in the order of the text.
func each[N ast.Node](parent ast.Node, f func(N)) {
	for child := parent.FirstChild(); child != nil; child = child.NextSibling() {
		if n, ok := child.(N); ok {
			f(n)
		}
		each(child, f)
	}
}
