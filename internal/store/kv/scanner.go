package kv

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Scanner is a Store that can enumerate its records, including records that no list refers to.
type Scanner interface {
	Store
	// ID returns the id under which the servers store a key.
	ID(key string) wire.ID
	// Scan calls f, in any order, for every record of a group whose ID is in the closed interval [first, last]. It
	// stops at f's first error. Records that change during the scan may be skipped or repeated. Records of other
	// namespaces and programs are included.
	Scan(ctx context.Context, group uint32, first, last wire.ID, f func(RecordInfo) error) error
	// ReadID is like Read, but identifies the record by its ID, for callers that do not know the key.
	ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (Value, error)
	// ForgetID deletes a record by its ID, for callers that do not know its key. Reads then report the record as not
	// found. It fails with wire.ErrConflict if the record is newer than ts.
	ForgetID(ctx context.Context, group uint32, id wire.ID, ts format.Timestamp) error
}

type allNodesKey struct{}

// RequireAllNodes returns a context that makes Scanner.Scan fail if a node of the group is missing. By default,
// Scan skips the records of a missing node.
func RequireAllNodes(ctx context.Context) context.Context {
	return context.WithValue(ctx, allNodesKey{}, true)
}

// RequiresAllNodes reports whether a context is derived from RequireAllNodes.
func RequiresAllNodes(ctx context.Context) bool { return ctx.Value(allNodesKey{}) != nil }

// RecordInfo holds the metadata of a record that Scan has found.
type RecordInfo struct {
	ID        wire.ID
	Timestamp format.Timestamp
	Flags     uint64
	Size      uint64 // the size of the record, in bytes
}

// Kind returns the kind of the record, which is encoded in the field Flags.
func (f RecordInfo) Kind() format.RecordKind {
	return format.RecordKindOf(f.Flags)
}

// Range is the interval of ids from First to Last, inclusive.
type Range struct{ First, Last wire.ID }
