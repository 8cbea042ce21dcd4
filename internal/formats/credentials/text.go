// Package credentials reads the files in which people keep passwords, keys and
// certificates, in whatever encoding their editor has saved them. It never writes
// any, and puts no secret into an error.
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

// maxFile bounds a file in bytes. A bundle of all public certificate authorities
// has less than a mebibyte.
const maxFile = 64 << 20

// ReadText reads a text file, and returns it as Plain does.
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
		return nil, fmt.Errorf("%s has more than %d MiB", path, maxFile>>20)
	}
	return Plain(text), nil
}

// Plain returns a text as UTF-8 without a byte-order mark, in which lines end with \n or
// \r\n. It also repairs PEM blocks that a decoder would skip without an error: those of
// files that were concatenated without a final newline, and those that kept the indentation
// of a YAML file.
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

// ToUTF8 converts a text with a byte-order mark from UTF-8 or UTF-16 to UTF-8 without the
// mark. It returns other texts unchanged.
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
