package wire

import "strconv"

// Status is the result of a command: 0 or a negative Linux errno number. A non-zero Status is an
// error; compare it with errors.Is and the Err constants below.
type Status int32

// These are the known statuses. Servers send most of them. Those marked "client side" are set by
// the client itself. The comment on each status names its errno and lists its causes.
const (
	OK                 Status = 0
	ErrPermission      Status = -1   // EPERM: IOPlainWrite to a committed record; wrong Auth.Cookie
	ErrNotFound        Status = -2   // ENOENT: missing or uncommitted record; LOOKUP of an empty record; IOPlainWrite without IOPrepare
	ErrIO              Status = -5   // EIO: disk error
	ErrNoRoute         Status = -6   // ENXIO: no route to the group, or too few groups succeeded (client side)
	ErrTooBig          Status = -7   // E2BIG: read at or past the end of a record; IOPlainWrite beyond the size that IOPrepare reserved
	ErrExec            Status = -8   // ENOEXEC: iteration cancelled
	ErrAgain           Status = -11  // EAGAIN: backend busy
	ErrNoMemory        Status = -12  // ENOMEM
	ErrInvalid         Status = -22  // EINVAL: bad sizes or flags
	ErrNoSpace         Status = -28  // ENOSPC
	ErrReadOnly        Status = -30  // EROFS: read-only backend or node
	ErrRange           Status = -34  // ERANGE: IOCommit of more bytes than IOPrepare reserved; bad iterator range
	ErrProtocol        Status = -71  // EPROTO: handshake mismatch; malformed data
	ErrConflict        Status = -77  // EBADFD: the condition of IOCompareAndSwap or IOCASTimestamp is not met
	ErrChecksum        Status = -84  // EILSEQ: stored checksum does not match
	ErrNotSupported    Status = -95  // ENOTSUP: unknown command; no backend for this group and id
	ErrConnectionReset Status = -104 // ECONNRESET: connection lost (client side, or a forwarding server)
	ErrTimeout         Status = -110 // ETIMEDOUT: no reply in time (client side, or a forwarding server)
	ErrRefused         Status = -111 // ECONNREFUSED: the node refused the connection
	ErrAlready         Status = -114 // EALREADY: the backend is already in the requested state
	ErrInProgress      Status = -115 // EINPROGRESS: backend is changing state
	ErrOnlyCached      Status = -117 // EUCLEAN: see FlagCheckDisk
)

var statusText = map[Status]string{
	OK:                 "success",
	ErrPermission:      "not permitted",
	ErrNotFound:        "no such record",
	ErrIO:              "disk error",
	ErrNoRoute:         "no route to the group",
	ErrTooBig:          "offset behind the end of the record",
	ErrExec:            "cancelled",
	ErrAgain:           "backend is busy",
	ErrNoMemory:        "server is out of memory",
	ErrInvalid:         "invalid request",
	ErrNoSpace:         "no space left",
	ErrReadOnly:        "backend is read-only",
	ErrRange:           "out of range",
	ErrProtocol:        "protocol error",
	ErrConflict:        "record was changed by someone else",
	ErrChecksum:        "stored checksum does not match",
	ErrNotSupported:    "not supported, or no backend for this group",
	ErrConnectionReset: "connection lost",
	ErrTimeout:         "no answer in time",
	ErrRefused:         "connection refused",
	ErrAlready:         "already in that state",
	ErrInProgress:      "in progress",
	ErrOnlyCached:      "only the page cache has an intact copy",
}

// Error returns a description of the status, with its number.
func (s Status) Error() string {
	text, ok := statusText[s]
	if !ok {
		text = "server error"
	}
	return text + " (status " + strconv.Itoa(int(s)) + ")"
}

// Err returns nil for OK and the status itself for everything else.
func (s Status) Err() error {
	if s == OK {
		return nil
	}
	return s
}

// Retry classifies a status by whether the request may be sent again.
type Retry int

const (
	// RetryNever means that the same request will fail the same way.
	RetryNever Retry = iota
	// RetrySafe means that the server did not execute the request: sending it again cannot apply it
	// twice.
	RetrySafe
	// RetryIdempotent means that the request may have been executed, or may still be. Only an
	// idempotent request can be sent again.
	RetryIdempotent
)

// Retry classifies a request that failed with status s: sending it again is safe (RetrySafe), is
// safe only if the request is idempotent (RetryIdempotent), or would fail again (RetryNever).
func (s Status) Retry() Retry {
	switch s {
	case ErrNoRoute, ErrAgain, ErrRefused, ErrInProgress:
		return RetrySafe
	case ErrTimeout, ErrConnectionReset, ErrNoMemory, ErrIO:
		return RetryIdempotent
	default:
		return RetryNever
	}
}
