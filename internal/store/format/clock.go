package format

import (
	"math/rand/v2"
	"sync"
	"time"
)

// Timestamp is a hybrid logical clock value that orders all writes. It counts nanoseconds since
// 1970, but its last three decimal digits distinguish processes instead of measuring time.
type Timestamp uint64

// Time converts the timestamp to a time.Time. The digits below one microsecond do not measure time.
func (t Timestamp) Time() time.Time { return time.Unix(0, int64(t)).UTC() }

// MaxAhead is the maximum tolerated clock skew. Clock.Observe rejects a timestamp that is more than
// MaxAhead ahead of the local wall clock, because either the writer's clock or the local clock must
// be wrong.
const MaxAhead = 10 * time.Minute

// Tags is the number of Timestamp values in one microsecond. A "tag" here is not an image tag, but
// the last three decimal digits of a timestamp, which keep different processes apart.
const Tags = 1000

// Stamps is the number of consecutive timestamps that are reserved for one version of a record.
// Such a range is called a slot. For example, a version that is written at 1000 has the slot from
// 1000 to 1007. Changes to that version's State, such as its deletion, use 1001 to 1007. Any later
// version of the record has a timestamp of at least 1008.
const Stamps = 8

// Processes is the number of clocks that can issue distinct timestamps in the same microsecond. A
// microsecond has Tags/Stamps slots (see Stamps), but clocks use only the even-numbered slots. The
// other slots are reserved for Timestamp.Next.
const Processes = Tags / Stamps / 2

// After returns the last timestamp in the slot of t (see Stamps). The result is newer than the
// record version that was written at t, and older than every later version.
func (t Timestamp) After() Timestamp { return t - t%Stamps + Stamps - 1 }

// Step returns the timestamp at offset n in the slot of t (see Stamps). For example, if t is 1000
// or 1003, Step(5) returns 1005. n must be less than Stamps-1, because the last offset is reserved
// for After.
//
// Callers use the result to change the State of a record version. Such a change overrides that
// version, but loses to any later version.
func (t Timestamp) Step(n Timestamp) Timestamp { return t - t%Stamps + n }

// Next returns the timestamp for the record version that directly follows the version written at t.
// The result is only slightly above t, so it loses to any concurrent write whose timestamp comes
// from a Clock. Conditional writes use Next, and so do writes that undo a deletion.
//
// The result cannot collide with a timestamp from a Clock, because Next skips the slots that clocks
// use (see Processes).
func (t Timestamp) Next() Timestamp {
	next := t.Step(0) + Stamps
	for slot := next % Tags / Stamps; slot%2 == 0 && slot < 2*Processes; slot = next % Tags / Stamps {
		next += Stamps
	}
	return next
}

// IsFromClock reports whether a Clock can have issued t. Such a timestamp identifies one write,
// whereas two different writes can derive the same timestamp with Step, After, or Next.
func (t Timestamp) IsFromClock() bool {
	tag := t % Tags
	return tag%(2*Stamps) == 0 && tag/Stamps < 2*Processes
}

// IsFuture reports whether t is more than MaxAhead ahead of now.
func (t Timestamp) IsFuture(now time.Time) bool { return t.Time().After(now.Add(MaxAhead)) }

// RepairedSlot is the slot of a microsecond (see Stamps) to which a repair moves the timestamps
// from the future. No Clock uses it.
const RepairedSlot = 2 * Processes * Stamps

// IsRepaired reports whether a repair has replaced a time that a Clock issued. The event then
// happened at an unknown, earlier time.
func IsRepaired(t time.Time) bool { return t.Nanosecond()%Tags == RepairedSlot }

// Spread returns a pseudorandom duration below limit, derived from t, for use as retry jitter.
// limit must be positive.
func (t Timestamp) Spread(limit time.Duration) time.Duration {
	return time.Duration(uint64(t) * 0x9e3779b97f4a7c15 >> 1 % uint64(limit))
}

// Clock is a hybrid logical clock. Its timestamps are never older than the wall clock. They go back
// only if they are more than MaxAhead ahead of it, as after the correction of a wrong wall clock.
// It is safe for concurrent use.
type Clock struct {
	now  func() time.Time
	slot func() Timestamp // returns a number below Processes, which determines a timestamp's last three digits
	gap  func() Timestamp // returns how far to advance past the previous timestamp, in microseconds

	mu   sync.Mutex
	last Timestamp
}

// maxGap is the largest step of a Clock, in microseconds. If the wall clock has not passed the
// newest timestamp that the Clock has issued or observed, Clock.Next adds such a step to that
// timestamp.
const maxGap = 16

// NewClock returns a Clock that reads the wall clock by calling now.
//
// The Clock randomizes the last three digits of each timestamp, and the size of its steps (see
// maxGap). Otherwise, two processes that observe the same timestamp would issue the same next
// timestamp. Their writes would tie, and readers could alternate between the two.
func NewClock(now func() time.Time) *Clock {
	return &Clock{now: now, slot: func() Timestamp { return rand.N[Timestamp](Processes) }, gap: func() Timestamp { return 1 + rand.N[Timestamp](maxGap) }}
}

// NewClockOf returns a deterministic clock for tests. Its processID must be less than Processes.
// Two clocks with the same ID may issue the same timestamp.
func NewClockOf(now func() time.Time, processID int) *Clock {
	return &Clock{now: now, slot: func() Timestamp { return Timestamp(processID) }, gap: func() Timestamp { return 1 }}
}

// Next returns a timestamp that is newer than every timestamp that the clock has issued or
// observed, unless the wall clock has gone back by more than MaxAhead.
func (c *Clock) Next() Timestamp {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall := Timestamp(c.readWall().UnixMicro())
	if last := c.last / Tags; wall <= last {
		wall = last + c.gap()
	}
	c.last = wall*Tags + 2*Stamps*c.slot()
	return c.last
}

// Observe advances the clock to a timestamp that another process wrote. If t is more than MaxAhead
// ahead of the wall clock, it returns false instead.
func (c *Clock) Observe(t Timestamp) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.IsFuture(c.readWall()) {
		return false
	}
	c.last = max(c.last, t)
	return true
}

// readWall returns the wall clock's time, and forgets c.last if it is too far ahead of that time.
// The caller must hold c.mu, so that an outdated reading cannot reset the clock.
func (c *Clock) readWall() time.Time {
	now := c.now()
	if c.last.IsFuture(now) {
		c.last = 0
	}
	return now
}
