package kv

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Scanner is a Store that can enumerate its records, including those that no list refers to.
type Scanner interface {
	Store
	// ID returns the id under which the servers store a key.
	ID(key string) wire.ID
	// Scan calls f, in any order, for every record of a group whose id is between first and last,
	// inclusive. It stops at f's first error. Records that change during the scan may be skipped or
	// repeated. Records of other namespaces and programs are included.
	Scan(ctx context.Context, group uint32, first, last wire.ID, f func(RecordInfo) error) error
	// ReadID is Read for a record whose key is not known.
	ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (Value, error)
	// ForgetID deletes a record by its ID, for callers that do not know its key. Reads then report the record as not
	// found. It fails with wire.ErrConflict if the record is newer than ts.
	ForgetID(ctx context.Context, group uint32, id wire.ID, ts format.Timestamp) error
}

type allNodesKey struct{}

// RequireAllNodes returns a context with which Scanner.Scan fails if a node of the group is
// missing, instead of skipping the node's records.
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
	Size      uint64 // bytes
}

// Kind returns the kind of record according to its user flags.
func (f RecordInfo) Kind() format.RecordKind {
	return format.RecordKindOf(f.Flags)
}

// Range is the interval of ids from First to Last, inclusive.
type Range struct{ First, Last wire.ID }
