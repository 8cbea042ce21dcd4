// Package credentials reads files with passwords, keys and certificates, in whatever encoding an
// editor has saved them. It never writes these files, and its errors contain no secrets.
package credentials

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"regexp"
	"unicode/utf16"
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

// Plain converts a text to UTF-8 without a byte-order mark, with lines that end in \n or \r\n. It
// also repairs two mistakes that would make a PEM decoder silently skip a block:
//
//   - The block is indented, because it was copied from a YAML file.
//   - The block begins on the END line of the previous block, because two files were concatenated
//     and the first had no final newline.
func Plain(text []byte) []byte {
	text = ToUTF8(text)
	if !bytes.Contains(text, []byte("\n")) {
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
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
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(text, []byte("\xef\xbb\xbf")):
		return text[3:]
	case bytes.HasPrefix(text, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(text, []byte("\xfe\xff")):
		order = binary.BigEndian
	default:
		return text
	}
	units := make([]uint16, 0, len(text)/2)
	for rest := text[2:]; len(rest) >= 2; rest = rest[2:] {
		units = append(units, order.Uint16(rest))
	}
	return []byte(string(utf16.Decode(units)))
}
