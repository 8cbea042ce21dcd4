// Package jsonescape makes encoded JSON safe to read in a terminal.
package jsonescape

import (
	"bytes"
	"fmt"
	"unicode"
)

// Controls escapes the control characters that encoding/json leaves as they are: those that change
// the direction of text, and the C1 controls of terminals. The document's value stays the same.
func Controls(document []byte) []byte {
	if !bytes.ContainsFunc(document, isControl) {
		return document
	}
	var escaped []byte
	for _, r := range string(document) {
		if isControl(r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, r)
		} else {
			escaped = append(escaped, string(r)...)
		}
	}
	return escaped
}

// isControl is true only for characters that valid JSON has nowhere but in strings.
func isControl(r rune) bool {
	return r > '~' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r))
}
