package kv

import (
	"errors"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// These errors are the contract of Store. They are statuses of the Elliptics protocol, so that a
// backend can return the reply of a node unchanged. A backend may wrap them, so use errors.Is.
//
// Any other error, such as wire.ErrTimeout, says nothing about the key. A write or a removal that
// fails with such an error may have taken effect, or may take effect later.
const (
	// ErrNotFound means that a group has no value for a key.
	ErrNotFound = wire.ErrNotFound
	// ErrConflict means that the condition of a write did not hold.
	ErrConflict = wire.ErrConflict
	// ErrPastEnd means that a read began at or after the end of a value.
	ErrPastEnd = wire.ErrTooBig
	// ErrChecksum means that a read found a value that does not match its checksum. The project's
	// own nodes also return it for a bad sector.
	ErrChecksum = wire.ErrChecksum
	// ErrNoSpace means that a group's disk is too full for a write. The Priority in the write's
	// context determines how much of the disk's reserved space the write may use.
	ErrNoSpace = wire.ErrNoSpace
	// ErrReadOnly means that a group refuses all changes, as it does after a disk error.
	ErrReadOnly = wire.ErrReadOnly
	// ErrTorn (ESPIPE) means that a data file of dnet_ioserv ends in the middle of a record. The
	// server then ends every scan with this status, even after a restart.
	ErrTorn = wire.Status(-29)
)

// Storage errors. They are returned wrapped, so use errors.Is.
var (
	// ErrStale means that a write was refused because a newer or different version is stored. A
	// retry with a newer timestamp may succeed. A minority of the groups may have accepted the
	// write.
	ErrStale = errors.New("a newer version is stored")
	// ErrCorrupt means that a group's copy is damaged.
	ErrCorrupt = errors.New("the stored copy is damaged")
	// ErrNoQuorum means that this machine has lost contact with the majority of its cluster. The
	// request had no effect.
	ErrNoQuorum = errors.New("too few machines of the cluster are reachable")
)

// IsNotFound reports whether err means that a group has no value for a key.
func IsNotFound(err error) bool { return errors.Is(err, ErrNotFound) }

// IsConflict reports whether err means that a group refused a write because the write's condition
// did not hold.
func IsConflict(err error) bool { return errors.Is(err, ErrConflict) }

// IsPastEnd reports whether err means that a read began at or after the end of a value.
func IsPastEnd(err error) bool { return errors.Is(err, ErrPastEnd) }

// IsDamage reports whether an error means that a group's copy is corrupt.
func IsDamage(err error) bool {
	return errors.Is(err, format.ErrDamaged) || errors.Is(err, ErrCorrupt) || errors.Is(err, ErrChecksum)
}

// IsRejected reports whether err means that a server has answered, but cannot access the requested
// record. Unlike damage, a rejection may be temporary, so it never proves that data is lost.
//
// One cause is a failing disk, or a bad sector of the original Elliptics server (dnet_ioserv).
// Another is a crash of that server in the middle of a write. It then rejects reads of the record
// that is stored just before the incomplete one, or reports ErrTorn.
func IsRejected(err error) bool {
	return errors.Is(err, wire.ErrInvalid) || errors.Is(err, wire.ErrIO) || errors.Is(err, ErrTorn)
}

// RemedyRejected is the advice for an error that satisfies IsRejected.
const RemedyRejected = "check the disk of that group's server, restart the server, and run scrub"

// RemedyFullServer is the advice for a full dnet_ioserv, which refuses even deletions.
const RemedyFullServer = `if dnet_ioserv refuses deletions too, first restart it with 16 added to "blob_flags"`

// IsUnreadable reports whether err means that a group's copy of one record is damaged (IsDamage),
// or that the server cannot access that copy (IsRejected). The group's other records may still be
// readable.
func IsUnreadable(err error) bool { return IsDamage(err) || IsRejected(err) }

// IsLost reports whether err means that a group's copy is damaged, truncated or missing, so that a
// retry cannot succeed.
func IsLost(err error) bool { return IsDamage(err) || IsNotFound(err) || IsPastEnd(err) }

// IsNoSpace reports whether err means that a group had no disk space for a write.
func IsNoSpace(err error) bool { return errors.Is(err, ErrNoSpace) }

// RefusesWrites reports whether err means that a group is full or read-only.
func RefusesWrites(err error) bool { return IsNoSpace(err) || errors.Is(err, ErrReadOnly) }
