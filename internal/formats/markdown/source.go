package markdown

import (
	"bytes"
	"regexp"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var (
	lineEnd = regexp.MustCompile(`\r\n?`)
	// frontMatter matches the YAML with which the README of a model usually begins.
	frontMatter = regexp.MustCompile(`(?s)\A---\n[\w-]+:.*?\n---\n`)
)

// normalize returns the whole lines within a file's first MaxBytes, decoded according to a
// byte-order mark, with Unix line ends, and without front matter.
func normalize(file []byte) []byte {
	source, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), file[:min(len(file), MaxBytes)]) // Invalid UTF-16 is replaced.
	source = lineEnd.ReplaceAllLiteral(source, []byte("\n"))
	if len(file) > MaxBytes {
		source = source[:bytes.LastIndexByte(source, '\n')+1]
	}
	return source[len(frontMatter.Find(source)):]
}
