package format

import (
	"bytes"
	"crypto/sha512"
	"encoding/binary"
	"fmt"
	"sort"
)

// InlineLimit is the maximum number of bytes of content that are stored in the record itself rather
// than in chunks. Tags, the records that link blobs to repositories, and most manifests and image
// configurations fit within the limit, so reading them takes one request. The limit is part of the
// format, because readers rely on it: if a directory entry gives a size of at most InlineLimit,
// readers assume that the file has no chunks.
const InlineLimit = 64 << 10

const fileMagic = "ERf"

// State is the state of a record.
type State uint8

// The states of a record.
const (
	StateLive      State = 1 // committed, readable
	StateOpen      State = 2 // being written; resumable, not readable
	StateTombstone State = 3 // deleted
	// StateQuarantined marks a committed record that has lost part of its content in every group.
	// The record reads as missing until it is written again, or until the "scrub" command finds all
	// of its content readable.
	StateQuarantined State = 4
	// Package images deletes records in stages, for which it uses the states below.
	//
	// StateCondemned schedules the removal of a blob, or of a blob's link to a repository. A push
	// can still cancel the removal. StateDeleting means that the deletion of a manifest has begun.
	// StateDeleted means that a manifest is deleted, but can still be restored.
	StateCondemned State = 5
	StateDeleting  State = 6
	StateDeleted   State = 7
)

// Record is the stored state of one name. A nil *Record stands for a record that does not exist.
// The fields are encoded in this order:
//
//	State, Timestamp, Mtime  one uvarint each
//	Name                     length-prefixed bytes
//	Content                  its ID and a count, then each extent (ID, chunk size, size)
//	Inline                   length-prefixed bytes
//	Attrs                    a count, then the name and value of each attribute
//	Evicted                  Size and Object; only if the format version is evictedVersion
type Record struct {
	State     State
	Timestamp Timestamp // orders the versions of the record; the newest version wins
	Mtime     Timestamp // modification time of the content
	Name      string    // the record's name, stored so that readers can detect a record under the wrong key
	Content   Content
	Inline    []byte // the tail of the content, which follows the extents
	Attrs     map[string][]byte
	// Evicted is set if the content is stored only in the S3 bucket. The fields Content and Inline
	// are then empty.
	Evicted *Evicted
}

// Evicted describes content that was removed from the store, and is kept only in the S3 bucket.
type Evicted struct {
	Size   int64  // in bytes
	Object string // the ID of the S3 object that held the content at the time of the eviction
}

// evictedVersion is the format version of a record whose content is only in the S3 bucket. Older
// releases cannot read from the bucket, and the unknown version makes them refuse the record.
//
// Other ways to mark the record would be unsafe. An older release would ignore a new attribute and
// serve an empty blob. Its repair commands would discard a record with an unknown State.
const evictedVersion = 2

// Size returns the length of the content, in bytes.
func (r *Record) Size() int64 {
	if r.Evicted != nil {
		return r.Evicted.Size
	}
	return int64(r.Content.Size()) + int64(len(r.Inline))
}

// IsInline reports whether the record itself holds its entire content.
func (r *Record) IsInline() bool { return r.Content.Empty() && r.Evicted == nil }

// Encode returns the record as it is stored. The same record always has the same bytes.
func (r *Record) Encode() []byte {
	b := beginFrame(fileMagic)
	b = binary.AppendUvarint(b, uint64(r.State))
	b = binary.AppendUvarint(b, uint64(r.Timestamp))
	b = binary.AppendUvarint(b, uint64(r.Mtime))
	b = appendBytes(b, r.Name)
	b = r.Content.append(b)
	b = appendBytes(b, r.Inline)
	b = binary.AppendUvarint(b, uint64(len(r.Attrs)))
	names := make([]string, 0, len(r.Attrs))
	for name := range r.Attrs {
		names = append(names, name)
	}
	sort.Strings(names)
	for _, name := range names {
		b = appendBytes(b, name)
		b = appendBytes(b, r.Attrs[name])
	}
	if r.Evicted != nil {
		b[3] = evictedVersion
		b = appendBytes(binary.AppendUvarint(b, uint64(r.Evicted.Size)), r.Evicted.Object)
	}
	return endFrame(b)
}

// DecodeRecord decodes a record. If the caller passes a non-empty name and the record has a
// different name, DecodeRecord returns ErrDamaged. The result does not alias b.
func DecodeRecord(name string, b []byte) (*Record, error) {
	f, err := openFrame(fileMagic, b)
	if err != nil {
		return nil, err
	}
	f.b = bytes.Clone(f.b)
	return f.record(name, b[3])
}

// DecodeRecordInPlace is like DecodeRecord, but the result's Inline and Attrs are parts of b.
func DecodeRecordInPlace(name string, b []byte) (*Record, error) {
	f, err := openFrame(fileMagic, b)
	if err != nil {
		return nil, err
	}
	return f.record(name, b[3])
}

// record decodes the body of a record with the given format version.
func (f *fields) record(name string, version byte) (*Record, error) {
	r := &Record{
		State:     State(f.uint()),
		Timestamp: Timestamp(f.uint()),
		Mtime:     Timestamp(f.uint()),
		Name:      string(f.bytes()),
	}
	r.Content = f.content()
	r.Inline = f.bytes()
	for range f.count() {
		attr := string(f.bytes())
		value := f.bytes()
		if f.bad {
			break
		}
		if r.Attrs == nil {
			r.Attrs = make(map[string][]byte)
		}
		r.Attrs[attr] = value
	}
	if version == evictedVersion {
		r.Evicted = &Evicted{Size: int64(f.uint()), Object: string(f.bytes())}
		f.bad = f.bad || r.Evicted.Size <= 0 || !r.Content.Empty() || len(r.Inline) > 0
	}
	if err := f.err(); err != nil {
		return nil, err
	}
	if name != "" && r.Name != name {
		return nil, fmt.Errorf("%w: the stored record has the wrong name %q", ErrDamaged, r.Name)
	}
	if r.State < StateLive || r.State > StateDeleted {
		return nil, fmt.Errorf("%w: unknown state %d", ErrDamaged, r.State)
	}
	return r, nil
}

// Exists reports whether the record exists and is not a tombstone.
func (r *Record) Exists() bool { return r != nil && r.State != StateTombstone }

// Unknown reports whether r is the placeholder that a read returns for a record that is damaged in
// so many groups that its current version is unknown.
func (r *Record) Unknown() bool { return r != nil && r.State == StateQuarantined && r.Timestamp == 0 }

// Changed returns the time of the last change. The field Timestamp alone can be much older than
// that, because a conditional write derives its timestamp from the previous version (with
// Timestamp.Next) instead of from the clock.
func (r *Record) Changed() Timestamp { return max(r.Timestamp, r.Mtime) }

// Kind returns the Kind with which a directory lists the record: KindOpen while the record is being
// written, and KindFile otherwise.
func (r *Record) Kind() Kind {
	if r.State == StateOpen {
		return KindOpen
	}
	return KindFile
}

// Same reports whether r and o are equal except for their Timestamp fields.
func (r *Record) Same(o *Record) bool {
	a, b := *r, *o
	a.Timestamp, b.Timestamp = 0, 0
	return a.Sum() == b.Sum()
}

// Sum returns the SHA-512 of the encoded record, for use as the condition of a compare-and-swap
// write.
func (r *Record) Sum() [sha512.Size]byte { return sha512.Sum512(r.Encode()) }

// Without returns the content of r, minus the extents that also belong to "keep".
func (r *Record) Without(keep *Content) (c Content) {
	if r == nil {
		return c
	}
	c.ID = r.Content.ID
	kept := make(map[ContentID]bool, len(keep.Extents))
	for _, e := range keep.Extents {
		kept[e.ID] = true
	}
	for _, e := range r.Content.Extents {
		if !kept[e.ID] {
			c.Extents = append(c.Extents, e)
		}
	}
	return c
}

// SetAttrs sets attributes, and removes each attribute whose value in attrs is nil. It reports
// whether anything changed.
func (r *Record) SetAttrs(attrs map[string][]byte) (changed bool) {
	for name, value := range attrs {
		old, ok := r.Attrs[name]
		switch {
		case value == nil && ok:
			delete(r.Attrs, name)
		case value != nil && (!ok || string(old) != string(value)):
			if r.Attrs == nil {
				r.Attrs = make(map[string][]byte)
			}
			r.Attrs[name] = value
		default:
			continue
		}
		changed = true
	}
	return changed
}

// SalvageName returns the name in a damaged record. The caller must verify it.
func SalvageName(b []byte) string {
	f := fields{b: b[min(len(b), frameHeader):]}
	for range 3 { // the state and the two times
		f.uint()
	}
	return string(f.bytes())
}
