package sbom

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Document is the content of an SBOM, of provenance, or of a file with both.
type Document struct {
	// Format is the format and version of the SBOM, such as "SPDX 2.3". It is "" if the document is
	// not an SBOM in a supported format; Packages is then empty.
	Format string
	// Packages are sorted by name and version, without duplicates.
	Packages []Package
	// Incomplete is the reason why Packages lacks some of the SBOM's data. It is "" if nothing is
	// missing.
	Incomplete string
	Provenance
}

const (
	// MaxBytes bounds the size of a document.
	MaxBytes = 32 << 20
	// MaxPackages bounds Document.Packages.
	MaxPackages = 50_000
	// maxText limits the length, in bytes, of each string that is copied from a document. A longer
	// string is truncated and ends in an ellipsis.
	maxText = 500
	// maxWrappers bounds the nesting of statements, envelopes, and other wrappers.
	maxWrappers = 8
	// maxEmbeddedBytes limits the total size of the documents that are embedded as JSON strings,
	// because they are kept in memory. It is twice MaxBytes to allow for two levels of embedding: a
	// DSSE envelope embeds an in-toto statement, which may in turn embed the SBOM.
	maxEmbeddedBytes = 2 * MaxBytes
)

// Read wraps one of these errors if the document itself is at fault, as opposed to an I/O error.
// Each message begins with "it" or "its", because the caller prints the document's name first.
var (
	ErrTooLarge    = fmt.Errorf("it is larger than %d MiB", MaxBytes>>20)
	ErrInvalid     = errors.New("it is malformed")
	ErrUnsupported = errors.New("its format is not supported")
)

// builder collects the Document while it is being read. The decoders of a file and of the documents
// embedded in it share one builder.
type builder struct {
	doc           Document
	graph         spdxGraph
	wrappers      int // how many wrappers, such as envelopes, enclose the current value
	depth         int // how many packages enclose the current value
	embeddedBytes int
}

// incomplete records the first reason why the package list is incomplete.
func (b *builder) incomplete(format string, args ...any) {
	if b.doc.Incomplete == "" {
		b.doc.Incomplete = fmt.Sprintf(format, args...)
	}
}

// Read reads a document. It fails with ErrTooLarge, ErrInvalid, ErrUnsupported, or the error of r.
func Read(r io.Reader) (*Document, error) {
	limited := &io.LimitedReader{R: r, N: MaxBytes + 1}
	b := new(builder)
	err := b.read(limited)
	var syntax *jsontext.SyntacticError
	switch {
	case limited.N <= 0:
		return nil, ErrTooLarge
	case errors.As(err, &syntax):
		return nil, fmt.Errorf("%w: invalid JSON at byte %d: %w", ErrInvalid, syntax.ByteOffset, syntax.Err)
	case err != nil:
		return nil, err
	}
	return b.finish(), nil
}

// read detects the encoding and the syntax of a stream, and reads it to its end.
func (b *builder) read(r io.Reader) error {
	// Decode according to the byte-order mark, because Windows tools write byte-order marks and
	// UTF-16.
	text := bufio.NewReader(transform.NewReader(r, unicode.BOMOverride(transform.Nop)))
	head, err := text.Peek(text.Size())
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	switch start := bytes.TrimSpace(head); {
	case len(head) == 0:
		return fmt.Errorf("%w: it is empty", ErrInvalid)
	case bytes.HasPrefix(head, []byte("\x1f\x8b")):
		return fmt.Errorf("%w: it is compressed; attach it without gzip", ErrUnsupported)
	case bytes.IndexByte(head[:min(len(head), 2)], 0) >= 0:
		return fmt.Errorf("%w: it is binary, or UTF-16 without a byte-order mark; attach it in UTF-8", ErrUnsupported)
	case bytes.HasPrefix(start, []byte("<")):
		return fmt.Errorf("%w: it is XML; attach it as JSON", ErrUnsupported)
	case len(start) > 0 && start[0] != '{' && start[0] != '[':
		return b.readTagValue(text)
	}
	d := &decoder{jsontext.NewDecoder(text, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)), b}
	// "cosign download attestation" and .intoto.jsonl files have one document per line.
	for d.PeekKind() != 0 {
		if err := d.each(d.document); err != nil {
			return err
		}
	}
	if _, err := d.ReadToken(); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// document reads an SBOM, provenance, or a wrapper around them.
func (d *decoder) document() error {
	if d.wrappers >= maxWrappers {
		return fmt.Errorf("%w: it is wrapped more than %d times", ErrUnsupported, maxWrappers)
	}
	d.wrappers++
	defer func() { d.wrappers-- }()
	var spdxVersion, bomFormat, specVersion, tool, graphFormat string
	err := d.members(func(name string) error {
		switch name {
		case "predicate", "dsseEnvelope", "bundle", "Data", "sbom", "bom", "SPDX", "SLSA":
			// "cosign attest --type spdx" stores the document as a string.
			if d.PeekKind() == '"' && (name == "predicate" || name == "Data" || name == "sbom") {
				return d.embedded(false)
			}
			return d.document()
		case "payload":
			return d.embedded(true)
		case "spdxVersion":
			return d.text(&spdxVersion)
		case "bomFormat":
			return d.text(&bomFormat)
		case "specVersion":
			return d.text(&specVersion)
		case "descriptor":
			return d.fields(map[string]*string{"name": &tool})
		case "@context":
			return d.spdxContext(&graphFormat)
		case "packages", "components", "artifacts":
			return d.each(d.onePackage)
		case "@graph", "element":
			return d.each(d.spdxElement)
		}
		return d.provenance(name)
	})
	format := graphFormat
	switch {
	case spdxVersion != "":
		format = spdxFormat(spdxVersion)
	case strings.EqualFold(bomFormat, "CycloneDX"):
		format = strings.TrimSpace("CycloneDX " + specVersion)
	case tool == "syft":
		format = "Syft JSON"
	}
	d.doc.Format = cmp.Or(d.doc.Format, format)
	return err
}

func spdxFormat(version string) string { return "SPDX " + strings.TrimPrefix(version, "SPDX-") }

// embedded reads a document from a JSON string, which is optionally in base64.
func (d *decoder) embedded(isBase64 bool) error {
	if d.PeekKind() != '"' {
		return d.SkipValue()
	}
	quoted, err := d.ReadValue() // The value is not copied, so it is valid only until d reads again.
	if err != nil {
		return err
	}
	d.embeddedBytes += len(quoted)
	if d.embeddedBytes > maxEmbeddedBytes {
		return ErrTooLarge
	}
	content := []byte(quoted[1 : len(quoted)-1])
	if bytes.IndexByte(content, '\\') >= 0 {
		// Ignore the error: the decoder has checked the syntax, and invalid UTF-8 is replaced.
		content, _ = jsontext.AppendUnquote(make([]byte, 0, len(quoted)), quoted)
	}
	if isBase64 {
		encoding := base64.RawStdEncoding
		if bytes.ContainsAny(content, "-_") { // DSSE allows both standard and URL-safe base64.
			encoding = base64.RawURLEncoding
		}
		if content, err = encoding.AppendDecode(nil, bytes.TrimRight(content, "=\r\n")); err != nil {
			return fmt.Errorf("%w: the payload of its envelope is not base64", ErrInvalid)
		}
	}
	return d.read(bytes.NewReader(content))
}

// IsType reports whether a media type, an artifact type, or a predicate type declares an SBOM.
func IsType(declared string) bool {
	t := strings.ToLower(declared)
	return strings.Contains(t, "spdx") || strings.Contains(t, "cyclonedx") || strings.Contains(t, "syft") || strings.Contains(t, "sbom")
}
