package store

import (
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrSkipped is wrapped by the error of a maintenance job that has finished all of its work except
// the steps that needed an unreadable record.
var ErrSkipped = errors.New("some data was left for a later run, because a replica is unreadable")

// Skips lets a maintenance job continue after a step has failed because of an unreadable record.
// A nil *Skips tolerates nothing. It is not safe for concurrent use.
type Skips struct{ first error }

// Tolerate returns nil if err concerns only an unreadable record, and otherwise returns err.
func (s *Skips) Tolerate(err error) error {
	if s == nil || !kv.IsUnreadable(err) {
		return err
	}
	if s.first == nil {
		s.first = err
	}
	return nil
}

// Err returns nil if nothing was tolerated. Otherwise, its error wraps ErrSkipped and the first
// cause, and names the remedy.
func (s *Skips) Err() error {
	switch {
	case s.first == nil, errors.Is(s.first, ErrSkipped):
		return s.first
	case kv.IsRejected(s.first):
		return fmt.Errorf("%w: %w; %s", ErrSkipped, s.first, kv.RemedyRejected)
	}
	return fmt.Errorf("%w: %w; run scrub, and then fsck --repair", ErrSkipped, s.first)
}
