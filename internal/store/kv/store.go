package kv

import (
	"context"
	"io"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Store is a key-value store with one independent replica for each group. Callers may rely only on
// the errors that a method's comment lists. Every call ends in bounded time, even if the context
// has no deadline. It is safe for concurrent use.
type Store interface {
	// Groups lists the IDs of the groups, in the order in which they are queried.
	Groups() []uint32
	// Properties describes the store. The result never changes.
	Properties() Properties

	// Read returns up to size bytes from offset; size 0 means to the end. It can fail with
	// ErrNotFound, ErrPastEnd, or ErrChecksum. Reading an empty value fails with either ErrNotFound
	// or ErrPastEnd.
	Read(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error)
	// Salvage is like Read, but does not fail if the value is damaged. The damaged parts of the
	// result contain arbitrary bytes.
	Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error)
	// OpenLocal returns a reader for a value that is stored on this machine, or ErrNotLocal if the
	// backend cannot read the value directly. size is the length that the caller expects the value
	// to have. The reader sends no requests, and fails instead of waiting for the disk. If
	// OpenLocal or the reader fails, the caller must fall back to Read.
	OpenLocal(ctx context.Context, group uint32, key string, size int) (io.ReaderAt, error)
	// Write stores a value; it does not use w.Data after it has returned. It can fail with
	// ErrConflict, ErrNoSpace, or ErrReadOnly.
	Write(ctx context.Context, group uint32, key string, w Write) error
	// Remove deletes a key, unconditionally. It can fail with ErrNotFound, ErrNoSpace, or
	// ErrReadOnly, and in a Placer with ErrDegraded.
	Remove(ctx context.Context, group uint32, key string) error

	// ID returns the id under which the servers store a key.
	ID(key string) wire.ID
	// Scan calls f, in any order, for each of a group's records whose ID is in r, and stops at f's
	// first error. Records that change during the scan may be skipped or repeated. Records of other
	// namespaces and programs are included.
	Scan(ctx context.Context, group uint32, r Range, missing MissingNodes, f func(RecordInfo) error) error
	// ReadID is like Read, for callers that know only the ID of a key. See also Salvaging.
	ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (Value, error)
	// ForgetID deletes a record by its ID, for callers that do not know the record's key. It fails
	// with ErrConflict if the record is newer than ts. Like Remove, it can fail with ErrNoSpace,
	// ErrReadOnly, or ErrDegraded.
	ForgetID(ctx context.Context, group uint32, id wire.ID, ts format.Timestamp) error
}

type salvagingKey struct{}

// Salvaging returns a context that lets Store.ReadID skip the checksums, as Store.Salvage does.
func Salvaging(ctx context.Context) context.Context {
	return context.WithValue(ctx, salvagingKey{}, true)
}

// IsSalvaging reports whether ctx comes from Salvaging.
func IsSalvaging(ctx context.Context) bool { return ctx.Value(salvagingKey{}) != nil }

// Value is the result of Read. The caller must release it.
type Value struct {
	Data    []byte
	Size    uint64 // the size of the entire value, in bytes
	release func()
}

// NewValue returns a Value. If release is not nil, it is called when data is no longer in use.
func NewValue(data []byte, size uint64, release func()) Value {
	return Value{Data: data, Size: size, release: release}
}

// Release frees the buffer that holds Data, so that the backend can reuse it. Data must not be used
// afterwards.
func (v Value) Release() {
	if v.release != nil {
		v.release()
	}
}

// Write is a value to store.
type Write struct {
	Data      [][]byte // the value is the concatenation of these slices
	Timestamp format.Timestamp
	Flags     uint64 // the Elliptics user flags, which encode the kind of the record (format.RecordKind)
	Append    bool   // if true, append to the existing value; servers keep no checksum for appended values
	// IfNotNewer makes the write fail with ErrConflict if the group's current value has a newer
	// timestamp.
	IfNotNewer bool
	// IfSum, if not nil, makes the write fail with ErrConflict if the group's current value has a
	// different SHA-512. The write succeeds if the group has no value for the key.
	IfSum *[64]byte
}

// Size returns the number of bytes in w.Data.
func (w Write) Size() (n int) {
	for _, part := range w.Data {
		n += len(part)
	}
	return n
}

// Tracer is called at the start of each request to a group. It returns the context for the request,
// and a function to call with the request's result. keyKind is the part of the key before the first
// colon, such as "chunk", "tag", or "dir".
type Tracer func(ctx context.Context, op string, group uint32, keyKind string) (context.Context, func(error))

// MaxRecord bounds the size of a record, in bytes.
const MaxRecord = 16 << 20
