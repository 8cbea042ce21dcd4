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

// Store is the cluster as this package sees it: one value for each key and
// group. Its errors satisfy errors.Is with the statuses of the protocol:
// wire.ErrNotFound (missing), wire.ErrConflict (a condition was refused),
// wire.ErrTooBig (a read at or behind the end). Every call ends in bounded
// time, whatever the context says. It is safe for concurrent use.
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

// Value is what Read found. It must be released.
type Value struct {
	Data    []byte
	Size    uint64 // of the whole value
	release func()
}

// NewValue makes a Value; release, if not nil, is called when Data is not used
// any more.
func NewValue(data []byte, size uint64, release func()) Value {
	return Value{Data: data, Size: size, release: release}
}

// Release gives Data back to its owner; it must not be used afterwards.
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

// QuorumError is returned when too few groups answered or took a write. The
// operation was not acknowledged; it may have happened in some groups.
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

// IsBehindEnd reports whether a read began at or behind the end of a value.
func IsBehindEnd(err error) bool { return errors.Is(err, wire.ErrTooBig) }

// Errors of the storage. They arrive wrapped.
var (
	// ErrStale means that a write was refused because something newer, or
	// something else, is there. With a newer timestamp it may succeed. A
	// minority of the groups may hold it nevertheless.
	ErrStale = errors.New("something newer is there")
	// ErrConcurrent means that others changed the record between two steps,
	// again and again; nothing was acknowledged.
	ErrConcurrent = errors.New("was changed by someone else at the same time")
	// ErrCorrupt means that a group's copy is damaged.
	ErrCorrupt = errors.New("is damaged")
	// ErrNoMajority means that this machine has lost contact with the majority of its
	// cluster. The request had no effect.
	ErrNoMajority = errors.New("too few machines of the cluster answer")
)

// IsDamage reports whether an error says that a group's copy is not what was
// written.
func IsDamage(err error) bool {
	return errors.Is(err, format.ErrDamaged) || errors.Is(err, ErrCorrupt) || errors.Is(err, wire.ErrChecksum)
}

// IsLost reports whether asking a group again is of no use: its copy is
// damaged, cut off, or missing.
func IsLost(err error) bool { return IsDamage(err) || IsNotFound(err) || IsBehindEnd(err) }

// LostEverywhere reports whether every group answered, and none had it. While a
// node is away, another node of its group reports its records as missing: see
// Groups.Settled.
func LostEverywhere(err error) bool {
	var q *QuorumError
	return errors.As(err, &q) && !slices.ContainsFunc(q.Errs, func(err error) bool { return err == nil || !IsLost(err) })
}
