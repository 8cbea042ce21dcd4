package consensus

import "errors"

// Errors with which a member stops. Runner.Err wraps them together with ErrStopped.
var (
	// ErrDiverged means that the member's log contradicts the log of the cluster, which happens
	// after disks were rolled back. The member may hold acknowledged writes that the cluster has
	// lost, so it keeps its data, and stops with this error again after every restart.
	ErrDiverged = errors.New("this member's data has diverged from the cluster's")
	// ErrLostEntries means that the member no longer has log entries that it acknowledged. The
	// member stops with this error again after every restart, until it rejoins under a new ID.
	// Rejoining erases its records; prefix.go explains when that is safe.
	ErrLostEntries = errors.New("this member's disk has lost log entries that it had acknowledged")
	// ErrUnknownFormat means that the member has received an entry or a snapshot that only a newer
	// release can apply. Its text is the end of a sentence, so wrap it with a format such as "log
	// entry 7 was %w".
	ErrUnknownFormat = errors.New("written by a newer version of the registry; upgrade this member")
)

// ErrTooLarge means that a proposal exceeds MaxEntrySize. None of its changes is made.
var ErrTooLarge = errors.New("the change is too large for the cluster's log")
