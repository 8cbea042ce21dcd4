package sbom

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"strings"
)

// readTagValue reads SPDX 2 in its tag-value syntax.
func (b *builder) readTagValue(r io.Reader) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 2*MaxBytes) // A line can exceed MaxBytes after its conversion from UTF-16 to UTF-8.
	lines.Split(splitLines)
	var version string
	var e *entry // the current package, or nil outside a package
	endPackage := func() {
		if e != nil {
			b.add(e)
		}
		e = nil
	}
	inText := false // inside a multi-line <text> value
	for lines.Scan() {
		line := strings.TrimSpace(lines.Text())
		if inText {
			inText = !strings.Contains(line, "</text>")
			continue
		}
		tag, value, _ := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		inText = !strings.HasPrefix(line, "#") && strings.HasPrefix(value, "<text>") && !strings.Contains(value, "</text>")
		switch tag {
		case "SPDXVersion":
			version = clip(value)
		case "PackageName":
			endPackage()
			e = &entry{name: clip(value)}
		case "FileName", "SnippetSPDXID":
			endPackage()
		default:
			if e != nil {
				e.setTag(tag, clip(value))
			}
		}
	}
	endPackage()
	switch {
	case lines.Err() != nil:
		return lines.Err()
	case version == "":
		return fmt.Errorf("%w: it is neither JSON nor SPDX tag-value", ErrUnsupported)
	case inText:
		return fmt.Errorf("%w: a <text> value has no end", ErrInvalid)
	}
	b.doc.Format = cmp.Or(b.doc.Format, spdxFormat(version))
	return nil
}

// splitLines is a bufio.SplitFunc that ends a line at CR or LF. A CRLF therefore produces an
// additional empty line.
func splitLines(data []byte, atEOF bool) (advance int, line []byte, err error) {
	if i := bytes.IndexAny(data, "\r\n"); i >= 0 {
		return i + 1, data[:i], nil
	}
	return bufio.ScanLines(data, atEOF)
}

func (e *entry) setTag(tag, value string) {
	switch tag {
	case "PackageSourceInfo":
		e.sourceInfo = value
	case "SPDXID":
		e.id = value
	case "PackageVersion":
		e.version = value
	case "PrimaryPackagePurpose":
		e.purpose = value
	case "PackageLicenseConcluded":
		e.concludedLicense = value
	case "PackageLicenseDeclared":
		e.declaredLicense = value
	case "ExternalRef":
		if words := strings.Fields(value); len(words) == 3 && words[1] == "purl" {
			e.purl = cmp.Or(e.purl, words[2])
		}
	}
}
