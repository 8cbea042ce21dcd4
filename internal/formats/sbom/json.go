package sbom

import (
	"encoding/json/jsontext"
	"strings"
	"unicode"
)

// decoder reads one JSON stream into a builder. Values of an unexpected type are skipped.
type decoder struct {
	*jsontext.Decoder
	*builder
}

// members calls f for each member of an object. f must read the member's value.
func (d *decoder) members(f func(name string) error) error {
	if d.PeekKind() != '{' {
		return d.SkipValue()
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	for d.PeekKind() != '}' {
		name, err := d.ReadToken()
		if err != nil {
			return err
		}
		if err := f(name.String()); err != nil {
			return err
		}
	}
	_, err := d.ReadToken()
	return err
}

// each calls f for each element of an array, or once for any other value. f must read the value.
func (d *decoder) each(f func() error) error {
	if d.PeekKind() != '[' {
		return f()
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	for d.PeekKind() != ']' {
		if err := f(); err != nil {
			return err
		}
	}
	_, err := d.ReadToken()
	return err
}

// text reads a string or a number into s, unless s is already set.
func (d *decoder) text(s *string) error {
	if kind := d.PeekKind(); kind != '"' && kind != '0' || *s != "" {
		return d.SkipValue()
	}
	token, err := d.ReadToken()
	if err == nil {
		*s = clip(token.String())
	}
	return err
}

// fields reads an object, and stores the text of each member that is named in the map.
func (d *decoder) fields(into map[string]*string) error {
	return d.members(func(name string) error {
		if s := into[name]; s != nil {
			return d.text(s)
		}
		return d.SkipValue()
	})
}

// clip returns a copy of text that is valid UTF-8 and has at most maxText bytes. Like
// scan.CleanText, it replaces control characters with spaces, so that a package has the same name
// on web pages, in scan results, and in search results. The copy shares no memory with the
// original.
func clip(text string) string {
	const ellipsis = "…"
	if len(text) > maxText {
		text = text[:maxText-len(ellipsis)] + ellipsis
	}
	return strings.Clone(strings.TrimSpace(strings.Map(func(c rune) rune {
		if unicode.IsControl(c) || unicode.Is(unicode.Bidi_Control, c) {
			return ' '
		}
		return c
	}, strings.ToValidUTF8(text, ""))))
}
