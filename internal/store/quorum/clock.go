package quorum

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ErrClock means that a record carries a timestamp far in the future. The error that is actually
// returned is a *ClockError, whose message puts the record's name before this text, as in "RECORD
// carries a timestamp far in the future: it was written at ...".
var ErrClock = errors.New("carries a timestamp far in the future")

// ClockError is returned when a record's timestamp is far ahead of this machine's clock. A write
// with the current time could not supersede such a record.
type ClockError struct {
	Record    string
	Timestamp format.Timestamp
	Now       time.Time // the current time according to this machine's clock
}

func (e *ClockError) Error() string {
	return fmt.Sprintf("%s %v: it was written at %s, this machine's clock says %s", e.Record, ErrClock,
		e.Timestamp.Time().Format(time.RFC3339), e.Now.UTC().Format(time.RFC3339))
}

// Is reports whether target is ErrClock.
func (e *ClockError) Is(target error) bool { return target == ErrClock }

// Ahead returns how far the record is in the future.
func (e *ClockError) Ahead() time.Duration { return e.Timestamp.Time().Sub(e.Now) }

// Observe advances the hybrid logical clock to a timestamp that was read from a record or log. If
// the timestamp is too far in the future, Observe logs a warning and returns a *ClockError instead.
func (gs *Groups) Observe(ts format.Timestamp, source string) error {
	if gs.Clock.Observe(ts) {
		return nil
	}
	err := &ClockError{Record: source, Timestamp: ts, Now: gs.opt.Now()}
	gs.Warn("clock", "a record carries a timestamp far in the future: compare the clocks of the machines that run registries; see 'A clock was wrong' in the runbooks",
		"record", source, "timestamp", ts.Time(), "clock", err.Now.UTC())
	return err
}

// FromTheFuture reports whether a timestamp is so far ahead of this machine's clock that Observe
// rejects it.
func (gs *Groups) FromTheFuture(ts format.Timestamp) bool {
	return ts.IsFuture(gs.opt.Now())
}

// Item identifies a record or a list.
type Item struct {
	Name   string
	IsList bool
}

// maxFutureItems limits how many items from the future a process remembers.
const maxFutureItems = 32

// ObserveRead is like Observe, for a read, which a wrong clock must not fail. If the timestamp is
// from the future, it remembers the item for FutureItems, and returns false.
func (gs *Groups) ObserveRead(ts format.Timestamp, item Item) bool {
	if gs.Observe(ts, item.Name) == nil {
		return true
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	if len(gs.future) < maxFutureItems {
		gs.future[item] = true
	}
	return false
}

// FutureItems returns some of the items that were from the future when this process read them.
func (gs *Groups) FutureItems() []Item {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	return slices.Collect(maps.Keys(gs.future))
}

// ForgetFutureItem removes an item from FutureItems.
func (gs *Groups) ForgetFutureItem(item Item) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	delete(gs.future, item)
}
