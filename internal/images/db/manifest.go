package db

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// EachManifest calls f for each existing manifest of a repository.
func (db *DB) EachManifest(ctx context.Context, repository string, f func(d digest.Digest, rec *format.Record, doc *Document) error) error {
	list, err := db.records.List(ctx, ManifestsList(repository))
	if err != nil {
		return err
	}
	for e := range list.All() {
		d, err := UnpackDigest(e.Name)
		if err != nil {
			continue // skip an entry that only a newer release can decode
		}
		rec, err := db.records.Read(ctx, ManifestKey(repository, d))
		if err != nil {
			return err
		}
		if !Visible(rec) {
			continue
		}
		doc, err := db.Document(ctx, d, rec)
		if err != nil {
			return err
		}
		if err := f(d, rec, doc); err != nil {
			return err
		}
	}
	return nil
}

// Document returns the parsed content of a manifest. The document is empty if the current
// validation rules reject the manifest.
func (db *DB) Document(ctx context.Context, d digest.Digest, rec *format.Record) (*Document, error) {
	m, err := DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	content, err := db.Content(ctx, rec)
	if err != nil {
		return nil, err
	}
	doc, err := db.ParseManifest(content, m.MediaType)
	if errors.Is(err, ErrManifestInvalid) {
		return &Document{}, nil
	}
	if err == nil {
		m.AllowMissing(doc)
	}
	return doc, err
}

// AllowMissing marks as optional those references in doc that the stored manifest m is allowed to
// lack. If m was mirrored from an upstream registry, all references are optional. Otherwise,
// AllowMissing marks the children that were already missing when m was imported (m.Absent).
func (m *Manifest) AllowMissing(doc *Document) {
	if m.Origin != "" {
		doc.MakeReferencesOptional()
	}
	for i := range doc.References {
		r := &doc.References[i]
		r.Optional = r.Optional || slices.Contains(m.Absent, r.Digest)
	}
}

// Manifest is a manifest or an index as it was pushed.
type Manifest struct {
	Digest    digest.Digest
	MediaType string
	// ArtifactType is the manifest's artifactType field or, if that is empty, the media type of its
	// config. The OCI specification defines this fallback for referrers.
	ArtifactType string
	Subject      digest.Digest // "" for none
	Size         int64
	Content      []byte
	Pushed       time.Time
	By           string // the user who pushed it, "" if unknown
	Origin       string // upstream registry; "" if pushed
	// Absent lists the children that an index lacked when it was imported, as when "docker save"
	// has written only one platform.
	Absent []digest.Digest
	// FirstPushed is zero unless a repeated push has advanced Pushed.
	FirstPushed time.Time
}

// Arrived returns when the manifest was first pushed to its repository.
func (m *Manifest) Arrived() time.Time { return cmp.Or(m.FirstPushed, m.Pushed) }

// ManifestAttr is the metadata of a manifest. It is stored as JSON in the manifest's record, in the
// attribute AttrManifest.
type ManifestAttr struct {
	MediaType    string            `json:"m"`
	ArtifactType string            `json:"a,omitempty"`
	Subject      digest.Digest     `json:"s,omitempty"`
	Annotations  map[string]string `json:"n,omitempty"`
	By           string            `json:"b,omitempty"`
	// Pushed is the time of the original push. It is set only if the record was written later, by a
	// restore or an import.
	Pushed *time.Time      `json:"p,omitempty"`
	Origin string          `json:"o,omitempty"`
	Absent []digest.Digest `json:"x,omitempty"`
	// FirstPushed keeps the record's Mtime from before any repeated push, unless Pushed is set.
	FirstPushed time.Time `json:"f,omitzero"`
}

// RenewedAttrs returns the attributes for a version of a manifest's record with a later Mtime.
func RenewedAttrs(old *format.Record) (map[string][]byte, error) {
	var a ManifestAttr
	if err := decodeAttr(old, &a); err != nil {
		return nil, err
	}
	if a.Pushed != nil || !a.FirstPushed.IsZero() {
		return old.Attrs, nil
	}
	a.FirstPushed = old.Mtime.Time().UTC()
	attr, err := json.Marshal(a)
	attrs := maps.Clone(old.Attrs)
	attrs[AttrManifest] = attr
	return attrs, err
}

// DescribeManifest decodes the metadata in a manifest's record. It does not read the manifest's
// content, so the field Content of the result is nil.
func DescribeManifest(d digest.Digest, rec *format.Record) (*Manifest, error) {
	a, err := attrOf(rec)
	if rec.Unknown() {
		err = kv.ErrCorrupt
	}
	if err != nil {
		return nil, fmt.Errorf("record of manifest %s: %w", d, err)
	}
	pushed := rec.Mtime.Time()
	if a.Pushed != nil {
		pushed = *a.Pushed
	}
	return &Manifest{
		Digest: d, MediaType: a.MediaType, ArtifactType: a.ArtifactType, Subject: a.Subject,
		Size: rec.Size(), Pushed: pushed, By: a.By, Origin: a.Origin, Absent: a.Absent, FirstPushed: a.FirstPushed,
	}, nil
}

// WasMirrored reports whether a manifest was fetched from an upstream registry rather than pushed.
// rec is the manifest's record, and may be a tombstone. Upstream may still have such a manifest
// even after it was removed here.
func WasMirrored(rec *format.Record) bool {
	a, err := attrOf(rec)
	return rec.Attrs[AttrMirrored] != nil || (err == nil && a.Origin != "")
}

// Tombstone returns the tombstone that permanently removes the version rec of a record. It does not
// write the tombstone.
func Tombstone(rec *format.Record, now format.Timestamp) *format.Record {
	gone := &format.Record{State: format.StateTombstone, Timestamp: rec.Timestamp.Step(StepRemoved), Mtime: now, Name: rec.Name}
	if WasMirrored(rec) {
		gone.Attrs = map[string][]byte{AttrMirrored: {1}}
	}
	return gone
}

// Content returns the content of a record.
func (db *DB) Content(ctx context.Context, rec *format.Record) ([]byte, error) {
	if rec.IsInline() {
		return rec.Inline, nil
	}
	if err := db.records.Admit(ctx, rec.Size()); err != nil {
		return nil, err
	}
	b := make([]byte, rec.Size())
	r := db.records.Reader(ctx, rec, 0, -1)
	_, err := io.ReadFull(r, b)
	return b, errors.Join(err, r.Close())
}
