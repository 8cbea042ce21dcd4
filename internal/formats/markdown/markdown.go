// Package markdown renders untrusted Markdown as a part of a web page.
package markdown

import (
	"bytes"
	"html/template"
	"regexp"
	"unicode/utf8"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	extast "github.com/yuin/goldmark/extension/ast"
	"github.com/yuin/goldmark/text"
)

// MaxBytes is the size of the longest source that is rendered completely.
const MaxBytes = 256 << 10

// Markdown has constructs whose cost is quadratic, so the size alone is not a sufficient limit.
const (
	maxLines     = 4000
	maxLineBytes = 8 << 10
	maxMarkup    = 12_000    // characters that can begin or end an inline element
	maxNesting   = 100       // characters of indentation and markers before the text of a line
	maxCells     = 50_000    // a table pads every row to the width of its header
	maxLinkBytes = 256 << 10 // of all links together; a reference repeats its destination
)

// topHeading is the level of the highest heading. The page itself uses the levels above.
const topHeading = 3

// Rendered is a document that is safe to include in a page.
type Rendered struct {
	HTML      template.HTML
	Cut       bool // the end is missing, because the file is too long or too complex
	OmitsHTML bool // the file has raw HTML other than comments and line breaks
	NotUTF8   bool // the file has invalid bytes, which HTML shows as replacement characters
}

// Render converts CommonMark with tables to HTML. The result has no raw HTML, no images, no styles,
// and links only to HTTP and HTTPS URLs and to its own headings.
func Render(file []byte) Rendered {
	decoded := normalize(file)
	whole := bytes.ToValidUTF8(decoded, []byte("\ufffd"))
	source := whole[:affordableLength(whole)]
	isCut := len(file) > MaxBytes || len(source) < len(whole)
	tables := extension.NewTable(extension.WithTableCellAlignMethod(extension.TableCellAlignNone))
	converter := goldmark.New(goldmark.WithExtensions(tables, extension.Strikethrough))
	document := converter.Parser().Parse(text.NewReader(source))
	s := sanitizer{source: source, anchors: anchorsOf(document, source)}
	s.sanitize(document)
	var out bytes.Buffer
	_ = converter.Renderer().Render(&out, source, document) // A buffer never fails.
	return Rendered{HTML: template.HTML(out.String()), Cut: isCut, OmitsHTML: s.omitsHTML, NotUTF8: !utf8.Valid(decoded)}
}

// affordableLength returns the size of the first lines that stay within the limits.
func affordableLength(source []byte) (length int) {
	var lines, markup, columns, cells int
	for line := range bytes.Lines(source) {
		lines++
		for _, c := range []byte("[]*_~<`") {
			markup += bytes.Count(line, []byte{c})
		}
		if len(bytes.Trim(line, " \t\r\n")) == 0 {
			columns = 0
		}
		columns = max(columns, bytes.Count(line, []byte("|")))
		cells += columns
		tooLong := length+len(line) > MaxBytes || lines > maxLines || len(line) > maxLineBytes
		tooComplex := markup > maxMarkup || cells > maxCells || nesting(line) > maxNesting
		if tooLong || tooComplex {
			break
		}
		length += len(line)
	}
	return length
}

// nesting estimates how many lists and quotations a line is in. Each of them needs white space or a
// ">" before the line's text.
func nesting(line []byte) int {
	content := bytes.TrimLeft(line, " \t>-+*.)0123456789")
	prefix := line[:len(line)-len(content)]
	return bytes.Count(prefix, []byte(" ")) + bytes.Count(prefix, []byte("\t")) + bytes.Count(prefix, []byte(">"))
}

// sanitizer adapts a document to the page. The renderer itself omits raw HTML.
type sanitizer struct {
	source    []byte
	headings  []int // the original levels of the enclosing headings
	anchors   anchors
	linkBytes int
	omitsHTML bool
}

func (s *sanitizer) sanitize(node ast.Node) {
	for child := node.FirstChild(); child != nil; {
		next := child.NextSibling()
		s.sanitize(child)
		child = next
	}
	switch n := node.(type) {
	case *ast.Heading:
		n.Level = s.headingLevel(n.Level)
	case *extast.Table:
		n.SetAttributeString("tabindex", "0") // lets the keyboard scroll a wide table
	case *ast.RawHTML:
		s.sanitizeHTML(n, n.Segments.Value(s.source))
	case *ast.HTMLBlock:
		s.sanitizeHTML(n, n.Lines().Value(s.source))
	case *ast.Image:
		replaceWithChildren(n)
	case *ast.Link:
		n.Title = nil
		if !n.HasChildren() || !s.admitLink(n, n.Destination) {
			replaceWithChildren(n)
		}
	case *ast.AutoLink:
		if !s.admitLink(n, n.URL(s.source)) {
			n.Parent().ReplaceChild(n.Parent(), n, ast.NewString(n.Label(s.source)))
		}
	}
}

var lineBreak = regexp.MustCompile(`(?i)^<br\s*/?>$`)

// sanitizeHTML keeps a line break, for which the cells of a table have no other syntax.
func (s *sanitizer) sanitizeHTML(n ast.Node, raw []byte) {
	raw = bytes.TrimSpace(raw)
	switch {
	case lineBreak.Match(raw):
		br := ast.NewString([]byte("<br>"))
		br.SetCode(true) // The renderer does not escape such a string.
		n.Parent().ReplaceChild(n.Parent(), n, br)
	case !bytes.HasPrefix(raw, []byte("<!--")):
		s.omitsHTML = true
	}
}

// headingLevel returns the next heading's level on the page. It skips no level, because screen
// readers navigate by them.
func (s *sanitizer) headingLevel(original int) int {
	for len(s.headings) > 0 && s.headings[len(s.headings)-1] >= original {
		s.headings = s.headings[:len(s.headings)-1]
	}
	level := min(topHeading+len(s.headings), 6)
	s.headings = append(s.headings, original)
	return level
}

// admitLink reports whether a link may stay, and marks an external one as untrusted. A relative
// link would lead to the registry's own pages.
func (s *sanitizer) admitLink(link ast.Node, destination []byte) bool {
	s.linkBytes += len(destination)
	if s.linkBytes > maxLinkBytes {
		return false
	}
	if local, ok := link.(*ast.Link); ok && s.anchors.connect(local) {
		return true
	}
	link.SetAttributeString("rel", "nofollow noopener noreferrer")
	return bytes.HasPrefix(destination, []byte("https://")) || bytes.HasPrefix(destination, []byte("http://"))
}

func replaceWithChildren(n ast.Node) {
	parent := n.Parent()
	for n.HasChildren() {
		parent.InsertBefore(parent, n, n.FirstChild())
	}
	parent.RemoveChild(parent, n)
}
