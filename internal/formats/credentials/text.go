// Package credentials reads files with passwords, keys and certificates, in UTF-8 or in the
// encoding that a byte-order mark names. It never writes these files, and its errors contain no
// secrets.
package credentials

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"regexp"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxFile limits the size of a file in bytes. For comparison, a bundle of all public CAs is smaller
// than 1 MiB.
const maxFile = 64 << 20

// ReadText reads a text file, and normalizes it with Plain.
func ReadText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxFile {
		return nil, fmt.Errorf("%s is larger than the limit of %d MiB", path, maxFile>>20)
	}
	return Plain(text), nil
}

// Plain converts a text with ToUTF8. It also repairs two mistakes that would make a PEM decoder
// silently skip a block:
//
//   - The block is indented, because it was copied from a YAML file.
//   - The block begins on the END line of the previous block, because two files were concatenated
//     and the first had no final newline.
func Plain(text []byte) []byte {
	text = ToUTF8(text)
	if indentedPEM.Match(text) {
		text = indentation.ReplaceAll(text, nil)
	}
	return bytes.ReplaceAll(text, []byte("----------BEGIN "), []byte("-----\n-----BEGIN "))
}

var (
	indentedPEM = regexp.MustCompile(`(?m)^[ \t]+-----BEGIN `)
	indentation = regexp.MustCompile(`(?m)^[ \t]+`)
)

// ToUTF8 removes the byte-order mark from a text, and converts the text to UTF-8 if the mark
// indicates UTF-16. A text without a mark is returned unchanged.
func ToUTF8(text []byte) []byte {
	decoded, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), text) // Invalid UTF-16 is replaced.
	return decoded
}
