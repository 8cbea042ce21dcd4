package elliptics

import (
	"errors"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// These errors are status codes that servers send. The client uses some of the same codes for its
// own errors. Methods return wrapped errors, so compare them with errors.Is.
//
// The error of a request to several groups matches the error of each group. In particular, it
// matches ErrNotFound if one group lacks a record and the others are unreachable. Use Missing to
// test whether a record does not exist.
const (
	ErrPermission      = wire.ErrPermission      // Session.PlainWrite was used on a record that is already committed
	ErrNotFound        = wire.ErrNotFound        // the group has no such record
	ErrIO              = wire.ErrIO              // disk error of the server
	ErrNoRoute         = wire.ErrNoRoute         // no node is connected that could serve the request
	ErrTooBig          = wire.ErrTooBig          // a read at or past the record's end, or a PlainWrite beyond the reserved size
	ErrAgain           = wire.ErrAgain           // backend is busy
	ErrInvalid         = wire.ErrInvalid         // the request has invalid sizes or flags
	ErrNoSpace         = wire.ErrNoSpace         // backend is full
	ErrReadOnly        = wire.ErrReadOnly        // backend is read-only
	ErrRange           = wire.ErrRange           // the size given to Session.Commit exceeds the size that Prepare reserved
	ErrProtocol        = wire.ErrProtocol        // the handshake failed, or a packet is malformed
	ErrConflict        = wire.ErrConflict        // the checksum or timestamp condition of a write failed
	ErrChecksum        = wire.ErrChecksum        // the record is damaged on the server
	ErrNotSupported    = wire.ErrNotSupported    // unknown command, or no backend for the group
	ErrConnectionReset = wire.ErrConnectionReset // connection lost before the reply
	ErrTimeout         = wire.ErrTimeout         // no reply in time
)

// ErrClosed is returned by a client that was closed.
var ErrClosed = errors.New("elliptics client is closed")

// ErrTooLarge is returned when a reply is larger than Config.MaxReply. Read large records with
// Session.Open. It is unrelated to ErrTooBig, the servers' status E2BIG for an offset out of range.
var ErrTooLarge = errors.New("answer is too large for the client")

// Error is the error of a single request to one group, or to one server.
type Error struct {
	Op     string // the operation that failed, such as "read", "write", or "lookup"
	Group  uint32 // zero for a request to a server rather than a group
	Remote string // the server, as host:port:family; empty if the request was never sent to one
	Key    Key    // zero for a request without a key
	Err    error
}

func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Op)
	if e.Key != (Key{}) {
		b.WriteString(" " + e.Key.Short())
	}
	if e.Group != 0 {
		fmt.Fprintf(&b, " in group %d", e.Group)
	}
	if e.Remote != "" {
		b.WriteString(" at " + e.Remote)
	}
	return b.String() + ": " + e.Err.Error()
}

// Unwrap returns e.Err.
func (e *Error) Unwrap() error { return e.Err }

// Retry reports whether the request that failed with err may be sent again; wire.Retry describes
// the results. It returns RetryNever for errors that are not from this package.
//
// For a request to several groups, Retry returns RetryNever if a retry cannot succeed in enough
// groups to satisfy the checker. Otherwise, it returns RetryIdempotent if some group may already
// have executed the request, and RetrySafe if no group has executed it.
func Retry(err error) wire.Retry {
	if all, ok := errors.AsType[*GroupsError](err); ok {
		return all.retry()
	}
	if s, ok := errors.AsType[wire.Status](err); ok {
		return s.Retry()
	}
	return wire.RetryNever
}

func (e *GroupsError) retry() wire.Retry {
	hopeful := e.OK
	verdict := wire.RetrySafe
	if e.OK > 0 {
		verdict = wire.RetryIdempotent
	}
	for _, g := range e.Groups {
		if g.Err == nil {
			continue
		}
		if r := Retry(g.Err); r != wire.RetryNever {
			hopeful++
			verdict = max(verdict, r)
		}
	}
	if hopeful < e.Need {
		return wire.RetryNever
	}
	return verdict
}

// Missing reports whether every group answered and none has the record. In contrast, errors.Is(err,
// ErrNotFound) is true if a single group lacks it, even if the others failed.
func Missing(err error) bool {
	all, ok := errors.AsType[*GroupsError](err)
	if !ok {
		return errors.Is(err, ErrNotFound)
	}
	for _, g := range all.Groups {
		if !errors.Is(g.Err, ErrNotFound) {
			return false
		}
	}
	return len(all.Groups) > 0
}

// GroupsError is the error of a request to several groups. It means that fewer groups succeeded
// than the operation needs. A write needs as many groups as the session's checker demands, whereas
// Read needs only one. errors.Is matches the error of any of the groups.
type GroupsError struct {
	Op     string
	Key    Key
	Need   int
	OK     int
	Groups []GroupResult
}

func (e *GroupsError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s: %d of %d groups succeeded, %d needed", e.Op, e.Key.Short(), e.OK, len(e.Groups), e.Need)
	for _, g := range e.Groups {
		if g.Err != nil {
			b.WriteString("; ")
			b.WriteString(g.Err.Error())
		}
	}
	return b.String()
}

// Unwrap returns the errors of the groups that failed.
func (e *GroupsError) Unwrap() []error {
	var errs []error
	for _, g := range e.Groups {
		if g.Err != nil {
			errs = append(errs, g.Err)
		}
	}
	return errs
}
