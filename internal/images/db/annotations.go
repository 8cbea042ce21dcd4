package db

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A manifest's record repeats its annotations and its artifact type, so it can be as large as the
// manifest. Code that keeps many manifests in memory must drop or abridge both.

// maxAbridged is more than the length in bytes of any valid media type or time.
const maxAbridged = 512

// Abridge shortens a text from a manifest to 512 bytes. The result does not retain a longer text.
func Abridge(text string) string {
	if len(text) <= maxAbridged {
		return text
	}
	return strings.Clone(strings.ToValidUTF8(text[:maxAbridged], ""))
}

// decodeAttr decodes the attribute AttrManifest. It does not look for duplicate names, which would
// take memory for each annotation, even for a skipped one.
func decodeAttr(rec *format.Record, v any) error {
	return json.Unmarshal(rec.Attrs[AttrManifest], v, jsontext.AllowDuplicateNames(true))
}

// skipped is a JSON value that is not decoded.
type skipped struct{}

func (*skipped) UnmarshalJSON([]byte) error { return nil }

// attrOf returns the metadata in a manifest's record, without the annotations.
func attrOf(rec *format.Record) (ManifestAttr, error) {
	var a struct {
		ManifestAttr
		Annotations skipped `json:"n"`
	}
	err := decodeAttr(rec, &a)
	return a.ManifestAttr, err
}

// Annotations decodes the annotations in a manifest's record. T is a map, or a struct that selects
// some of them.
func Annotations[T any](rec *format.Record) (T, error) {
	var a struct {
		Annotations T `json:"n"`
	}
	if err := decodeAttr(rec, &a); err != nil {
		return a.Annotations, fmt.Errorf("record %s: %w", rec.Name, err)
	}
	return a.Annotations, nil
}

// AbridgeRecord returns a large record of a manifest without its annotations, and any other record
// unchanged. The result must not be stored.
func AbridgeRecord(rec *format.Record) (*format.Record, error) {
	if rec == nil || len(rec.Attrs[AttrManifest]) <= format.InlineLimit {
		return rec, nil
	}
	a, err := attrOf(rec)
	if err != nil {
		return nil, fmt.Errorf("record %s: %w", rec.Name, err)
	}
	a.ArtifactType = Abridge(a.ArtifactType)
	attr, err := json.Marshal(a)
	abridged := *rec
	abridged.Inline = bytes.Clone(rec.Inline)
	abridged.Attrs = map[string][]byte{AttrManifest: attr}
	for name, value := range rec.Attrs {
		if name != AttrManifest {
			abridged.Attrs[name] = bytes.Clone(value)
		}
	}
	return &abridged, err
}
