package sbom

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
)

// Document is what a document says, as far as it is known here.
type Document struct {
	Format   string // as in "SPDX 2.3"; "" if it is no SBOM
	Packages []Package
	More     bool // there are more packages than MaxPackages
	Provenance
}

const (
	// MaxBytes bounds a document.
	MaxBytes = 32 << 20
	// MaxPackages bounds Document.Packages.
	MaxPackages = 50_000
	// maxText bounds each text in bytes; the rest is cut.
	maxText = 500
	// maxPayload bounds a document in an envelope, which is in memory as a whole.
	maxPayload = 16 << 20
	// maxNesting bounds envelopes in statements, and packages in packages.
	maxNesting = 8
)

// What may be wrong with a document.
var (
	ErrTooLarge = errors.New("it is too large")
	ErrInvalid  = errors.New("it is no JSON")
)

// reader reads one document.
type reader struct {
	*jsontext.Decoder
	doc     *Document
	nesting int
}

// Read reads a document in JSON. It fails with ErrInvalid, ErrTooLarge, or the error of
// the reader.
func Read(r io.Reader) (*Document, error) {
	limited := &io.LimitedReader{R: r, N: MaxBytes + 1}
	doc := new(Document)
	err := (&reader{Decoder: newDecoder(limited), doc: doc}).document()
	var syntax *jsontext.SyntacticError
	switch {
	case limited.N <= 0:
		return nil, ErrTooLarge
	case errors.As(err, &syntax), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	case err != nil:
		return nil, err
	}
	doc.finish()
	return doc, nil
}

func newDecoder(r io.Reader) *jsontext.Decoder {
	return jsontext.NewDecoder(r, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// members calls f for each member of an object. f reads its value. Any other value is
// skipped.
func (r *reader) members(f func(name string) error) error {
	if r.PeekKind() != '{' {
		return r.SkipValue()
	}
	if _, err := r.ReadToken(); err != nil {
		return err
	}
	for r.PeekKind() != '}' {
		name, err := r.ReadToken()
		if err != nil {
			return err
		}
		if err := f(name.String()); err != nil {
			return err
		}
	}
	_, err := r.ReadToken()
	return err
}

// elements calls f for each element of an array. f reads it. Any other value is
// skipped.
func (r *reader) elements(f func() error) error {
	if r.PeekKind() != '[' {
		return r.SkipValue()
	}
	if _, err := r.ReadToken(); err != nil {
		return err
	}
	for r.PeekKind() != ']' {
		if err := f(); err != nil {
			return err
		}
	}
	_, err := r.ReadToken()
	return err
}

// text reads a string into s, unless s has one already.
func (r *reader) text(s *string) error {
	if r.PeekKind() != '"' || *s != "" {
		return r.SkipValue()
	}
	token, err := r.ReadToken()
	if err != nil {
		return err
	}
	text := token.String()
	*s = strings.ToValidUTF8(strings.Clone(text[:min(len(text), maxText)]), "")
	return nil
}

// document reads an SBOM, provenance, or what has one of them in it.
func (r *reader) document() error {
	if r.nesting++; r.nesting > maxNesting {
		return r.SkipValue()
	}
	defer func() { r.nesting-- }()
	var version string // of CycloneDX
	err := r.members(func(name string) error {
		switch name {
		case "predicate", "dsseEnvelope":
			return r.document()
		case "payload":
			return r.payload()
		case "spdxVersion":
			if err := r.text(&r.doc.Format); err != nil {
				return err
			}
			r.doc.Format = strings.Replace(r.doc.Format, "SPDX-", "SPDX ", 1)
			return nil
		case "bomFormat":
			return r.text(&r.doc.Format)
		case "specVersion":
			return r.text(&version)
		case "packages", "components":
			return r.elements(r.onePackage)
		}
		return r.provenance(name)
	})
	if r.doc.Format == "CycloneDX" && version != "" {
		r.doc.Format += " " + version
	}
	return err
}

// payload reads the document in an envelope.
func (r *reader) payload() error {
	if r.PeekKind() != '"' {
		return r.SkipValue()
	}
	token, err := r.ReadToken()
	if err != nil {
		return err
	}
	text := token.String()
	if base64.StdEncoding.DecodedLen(len(text)) > maxPayload {
		return ErrTooLarge
	}
	content, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil //nolint:nilerr // it says nothing about an image
	}
	inner := &reader{Decoder: newDecoder(bytes.NewReader(content)), doc: r.doc, nesting: r.nesting}
	return inner.document()
}
