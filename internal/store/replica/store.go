package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Store is a key-value store with one independent replica for each group. Its errors match the
// statuses of the protocol with errors.Is: wire.ErrNotFound for a missing key, wire.ErrConflict for
// a failed condition, and wire.ErrTooBig for a read at or after the end of a value. Every call ends
// in bounded time, even if the context has no deadline. It is safe for concurrent use.
type Store interface {
	// Groups lists the replicas, in the order in which they are asked.
	Groups() []uint32
	// Read returns up to size bytes from offset; size 0 means to the end.
	Read(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error)
	// Write stores a value; it does not keep w.Data after it returned.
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
	Data      [][]byte // written one after the other
	Timestamp format.Timestamp
	Flags     uint64 // user flags: the kind of the record
	Append    bool   // add to the end, without the server's checksum
	// IfNotNewer refuses the write with wire.ErrConflict when the group holds
	// a newer timestamp.
	IfNotNewer bool
	// IfSum refuses the write with wire.ErrConflict when the SHA-512 of the
	// group's value is another one.
	IfSum *[64]byte
}

// Tracer is called at the start of each request to a group. It returns the
// context for the request, and a function to call with its result. kind is the
// kind of the key: "chunk", "tag", "dir"…
type Tracer func(ctx context.Context, op string, group uint32, kind string) (context.Context, func(error))

// QuorumError is returned when too few groups have answered a read or accepted a write. The
// operation was not acknowledged, but may have taken effect in some groups.
type QuorumError struct {
	Need   int
	OK     int
	Groups []uint32
	Errs   []error // one for each group, nil where it succeeded
}

func (e *QuorumError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d of %d groups answered, %d needed", e.OK, len(e.Groups), e.Need)
	for i, err := range e.Errs {
		if err != nil {
			fmt.Fprintf(&b, "; group %d: %v", e.Groups[i], err)
		}
	}
	return b.String()
}

// Unwrap returns the errors of the groups.
func (e *QuorumError) Unwrap() []error {
	var errs []error
	for _, err := range e.Errs {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// IsNotFound reports whether a group has no value for a key.
func IsNotFound(err error) bool { return errors.Is(err, wire.ErrNotFound) }

// IsConflict reports whether a group refused a conditional write.
func IsConflict(err error) bool { return errors.Is(err, wire.ErrConflict) }

// IsBehindEnd reports whether a read began at or after the end of a value.
func IsBehindEnd(err error) bool { return errors.Is(err, wire.ErrTooBig) }

// Storage errors. They are returned wrapped, so use errors.Is.
var (
	// ErrStale means that a write was refused because a newer or different version is stored. A
	// retry with a newer timestamp may succeed. A minority of the groups may have accepted the
	// write.
	ErrStale = errors.New("something newer is there")
	// ErrConcurrent means that concurrent writers changed the record during every attempt. Nothing
	// was acknowledged.
	ErrConcurrent = errors.New("was changed by someone else at the same time")
	// ErrCorrupt means that a group's copy is damaged.
	ErrCorrupt = errors.New("is damaged")
	// ErrNoMajority means that this machine has lost contact with the majority of its
	// cluster. The request had no effect.
	ErrNoMajority = errors.New("too few machines of the cluster answer")
)

// IsDamage reports whether an error means that a group's copy is corrupt.
func IsDamage(err error) bool {
	return errors.Is(err, format.ErrDamaged) || errors.Is(err, ErrCorrupt) || errors.Is(err, wire.ErrChecksum)
}

// IsLost reports whether a group's copy is damaged, truncated or missing, so that a retry cannot
// succeed.
func IsLost(err error) bool { return IsDamage(err) || IsNotFound(err) || IsBehindEnd(err) }

// LostEverywhere reports whether every group has answered and none had a valid copy. That proves a
// loss only if Groups.Settled returns nil.
func LostEverywhere(err error) bool {
	var q *QuorumError
	return errors.As(err, &q) && !slices.ContainsFunc(q.Errs, func(err error) bool { return err == nil || !IsLost(err) })
}
