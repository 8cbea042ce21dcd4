package kv

import (
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// MissingNodes says how Store.Scan treats a group that has an unreachable node.
type MissingNodes bool

const (
	// SkipMissingNodes makes the scan omit the records of unreachable nodes.
	SkipMissingNodes MissingNodes = false
	// RequireAllNodes makes the scan fail if a node is unreachable.
	RequireAllNodes MissingNodes = true
)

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
