package store

import (
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrSkipped means that a maintenance job, such as EmptyTrash, has skipped the work that depended
// on an unreadable record, but has finished all of its other work. It is returned wrapped.
var ErrSkipped = errors.New("some data was left for a later run, because a replica is unreadable")

// Skips lets a maintenance job continue after a part of its work has failed because of an
// unreadable record (see Tolerate). A nil *Skips suppresses no errors. It is not safe for
// concurrent use.
type Skips struct{ first error }

// Tolerate returns nil if err only means that a record is unreadable, and remembers the first such
// error for Err. It returns any other error unchanged.
func (s *Skips) Tolerate(err error) error {
	if s == nil || !kv.IsUnreadable(err) {
		return err
	}
	if s.first == nil {
		s.first = err
	}
	return nil
}

// Err returns nil if Tolerate has not suppressed any error. Otherwise, it returns an error that
// wraps both ErrSkipped and the first suppressed error, and that tells the operator what to do.
func (s *Skips) Err() error {
	switch {
	case s.first == nil, errors.Is(s.first, ErrSkipped):
		return s.first
	case errors.Is(s.first, ErrListDamaged), errors.Is(s.first, ErrLossPending): // These name their remedy.
		return fmt.Errorf("%w: %w", ErrSkipped, s.first)
	case kv.IsRejected(s.first):
		return fmt.Errorf("%w: %w; %s", ErrSkipped, s.first, kv.RemedyRejected)
	}
	return fmt.Errorf("%w: %w; run repair", ErrSkipped, s.first)
}
