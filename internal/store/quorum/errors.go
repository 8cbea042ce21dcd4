package quorum

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Error is returned when too few groups have answered a read or accepted a write. The operation was
// not acknowledged, but may have taken effect in some groups.
type Error struct {
	Need   int
	OK     int
	Groups []uint32
	Errs   []error // one error for each element of Groups; nil if that group succeeded
}

func (e *Error) Error() string {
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
func (e *Error) Unwrap() []error {
	var errs []error
	for _, err := range e.Errs {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// ErrConcurrent means that concurrent writers changed the record during every attempt. Nothing was
// acknowledged.
var ErrConcurrent = errors.New("the record was changed concurrently")

// ErrGroupUnavailable is returned by an operation that needs answers from more than a majority,
// usually from all groups, if too few groups have answered.
var ErrGroupUnavailable = errors.New("not every group can be read")

// unreadableCopy remembers the first error that says that a group's copy of a record is unreadable
// (kv.IsUnreadable). ReadTails and readRecordFrom add this error to ErrGroupUnavailable as the
// cause, so that callers can tell one bad record from an unreachable group. An unreadableCopy is
// safe for concurrent use.
type unreadableCopy struct{ first atomic.Pointer[error] }

func (r *unreadableCopy) note(group uint32, err error) {
	if kv.IsUnreadable(err) {
		r.first.CompareAndSwap(nil, new(fmt.Errorf("group %d: %w", group, err)))
	}
}

// unavailable returns ErrGroupUnavailable. If a group has reported an unreadable copy, the result
// also wraps that group's error.
func (r *unreadableCopy) unavailable() error {
	if cause := r.first.Load(); cause != nil {
		return fmt.Errorf("%w: %w", ErrGroupUnavailable, *cause)
	}
	return ErrGroupUnavailable
}

// LostEverywhere reports whether err says that every group has answered and that no group had a
// valid copy. This proves that the data is lost only if Groups.CheckHealthy also returns nil.
func LostEverywhere(err error) bool {
	q, ok := errors.AsType[*Error](err)
	return ok && !slices.ContainsFunc(q.Errs, func(err error) bool { return err == nil || !kv.IsLost(err) })
}
