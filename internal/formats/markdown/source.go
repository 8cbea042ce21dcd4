package markdown

import (
	"bytes"
	"regexp"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var (
	lineEnd = regexp.MustCompile(`\r\n?`)
	// frontMatter matches the YAML with which the README of a model usually begins.
	frontMatter = regexp.MustCompile(`(?s)\A---\n[\w-]+:.*?\n---\n`)
)

// normalize returns the whole lines within a file's first MaxBytes, as UTF-8 with Unix line ends,
// and without front matter.
func normalize(file []byte) []byte {
	source := lineEnd.ReplaceAllLiteral(toUTF8(file[:min(len(file), MaxBytes)]), []byte("\n"))
	if len(file) > MaxBytes {
		source = source[:bytes.LastIndexByte(source, '\n')+1]
	}
	return source[len(frontMatter.Find(source)):]
}

// toUTF8 follows a byte order mark. Without one, it assumes Windows-1252 unless the file has a
// multibyte character of UTF-8.
func toUTF8(file []byte) []byte {
	assumed := unicode.UTF8
	if utf8.RuneCount(file) == len(file) {
		assumed = charmap.Windows1252
	}
	decoded, _, _ := transform.Bytes(unicode.BOMOverride(assumed.NewDecoder()), file) // Invalid bytes are replaced.
	return decoded
}
