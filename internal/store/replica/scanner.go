package replica

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Scanner is a Store whose servers can be asked what they hold, which finds what
// no listing names.
type Scanner interface {
	Store
	// ID returns the id under which the servers have a key.
	ID(key string) wire.ID
	// Scan calls f for every record of a group whose id is from first to last,
	// in any order; it ends with f's error. What is written, moved or removed
	// meanwhile may be missing, or come twice. Records of others are among
	// them: of another namespace, or of another program.
	Scan(ctx context.Context, group uint32, first, last wire.ID, f func(Found) error) error
	// ReadID is Read for a record whose key is not known.
	ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (Value, error)
	// ForgetID makes a record whose key is not known read as not found. It fails
	// with wire.ErrConflict if something newer than the timestamp is there.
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

// Found is a record as Scan meets it.
type Found struct {
	ID        wire.ID
	Timestamp format.Timestamp
	Flags     uint64
	Size      uint64 // bytes
}

// Kind returns what the record claims to be; only its flags are looked at.
func (f Found) Kind() format.RecordKind {
	return format.RecordKindOf(f.Flags)
}

// Range are the ids from First to Last.
type Range struct{ First, Last wire.ID }
