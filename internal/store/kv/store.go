package kv

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Store is a key-value store with one independent replica for each group. Its errors match the
// statuses of the protocol with errors.Is: wire.ErrNotFound for a missing key, wire.ErrConflict for
// a failed condition, and wire.ErrTooBig for a read at or after the end of a value. Every call ends
// in bounded time, even if the context has no deadline. It is safe for concurrent use.
type Store interface {
	// Groups lists the IDs of the groups, in the order in which they are queried.
	Groups() []uint32
	// Read returns up to size bytes from offset; size 0 means to the end.
	Read(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error)
	// Write stores a value; it does not use w.Data after it has returned.
	Write(ctx context.Context, group uint32, key string, w Write) error
	// Remove deletes a key, unconditionally.
	Remove(ctx context.Context, group uint32, key string) error
}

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

// Release returns Data to its owner. Data must not be used afterwards.
func (v Value) Release() {
	if v.release != nil {
		v.release()
	}
}

// Write is a value to store.
type Write struct {
	Data      [][]byte // the value is the concatenation of these slices
	Timestamp format.Timestamp
	Flags     uint64 // user flags: the kind of the record
	Append    bool   // if true, append to the existing value; the server then keeps no checksum
	// IfNotNewer makes the write fail with wire.ErrConflict if the group's current value has a newer timestamp.
	IfNotNewer bool
	// IfSum, if not nil, makes the write fail with wire.ErrConflict if the group's current value has a different
	// SHA-512. The write succeeds if the group has no value for the key.
	IfSum *[64]byte
}

// Tracer is called at the start of each request to a group. It returns the context for the request, and a function
// to call with the request's result. The parameter "kind" is the kind of the key, such as "chunk", "tag", or "dir".
type Tracer func(ctx context.Context, op string, group uint32, kind string) (context.Context, func(error))

// MaxRecord bounds the size of a record, in bytes.
const MaxRecord = 16 << 20

// Sequencer is implemented by a simulated Store whose runs must be repeatable. When several callers share one read
// (see quorum.SharedReads), they all wake at the same time. Without a Sequencer, the Go scheduler would decide
// which of these callers starts the next read, and runs would differ.
type Sequencer interface {
	// WaitTurn blocks until it is the caller's turn to start or join a read.
	WaitTurn(ctx context.Context)
}
