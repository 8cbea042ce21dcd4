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

// Tags is the number of distinct Timestamp values within one microsecond. These values make up a
// timestamp's last three decimal digits, which keep the timestamps of different processes apart.
// The name has nothing to do with image tags.
const Tags = 1000

// Stamps is the number of consecutive timestamps reserved for one version of a record. The first
// timestamp belongs to the version itself. The remaining timestamps are for later changes to that
// version's State, such as its deletion. Any later version of the record is newer than all of these
// timestamps.
const Stamps = 8

// Processes is the number of clocks that can issue distinct timestamps in the same microsecond. The
// values within a microsecond are divided into slots of Stamps consecutive timestamps. Clocks use
// only the even-numbered slots, because the odd-numbered slots are reserved for Timestamp.Next.
const Processes = Tags / Stamps / 2

// After returns the last of the timestamps that are reserved for t's version of a record (see
// Stamps). The result is newer than that version, and older than every later version.
func (t Timestamp) After() Timestamp { return t - t%Stamps + Stamps - 1 }

// Step returns a timestamp for changing the State of the record version that has the timestamp t.
// Such a change overrides that version, but loses to any new version. The result is number n,
// counting from 0, of the timestamps that are reserved for the version (see Stamps). n must be less
// than Stamps-1, because the last of these timestamps is the result of After.
func (t Timestamp) Step(n Timestamp) Timestamp { return t - t%Stamps + n }

// Next returns the timestamp for the direct successor of the record version that has the timestamp
// t. Conditional writes, and writes that undo a deletion, use this timestamp, so that they lose to
// any concurrent write whose timestamp comes from a Clock.
//
// A Clock never issues the returned timestamp. Each microsecond is divided into slots of 8
// timestamps (see Stamps). Clocks use only the even slots, and Next skips those slots.
func (t Timestamp) Next() Timestamp {
	next := t.Step(0) + Stamps
	for slot := next % Tags / Stamps; slot%2 == 0 && slot < 2*Processes; slot = next % Tags / Stamps {
		next += Stamps
	}
	return next
}

// Spread returns a pseudorandom duration below limit, derived from t, for use as retry jitter.
// limit must be positive.
func (t Timestamp) Spread(limit time.Duration) time.Duration {
	return time.Duration(uint64(t) * 0x9e3779b97f4a7c15 >> 1 % uint64(limit))
}

// Clock is a hybrid logical clock. The timestamps that it issues never repeat, and are never older
// than the wall clock or than a timestamp that the Clock has observed. It is safe for concurrent
// use.
type Clock struct {
	now  func() time.Time
	slot func() Timestamp // returns a number below Processes, which determines a timestamp's last three digits
	gap  func() Timestamp // returns how far to advance past the previous timestamp, in microseconds

	mu   sync.Mutex
	last Timestamp
}

// maxGap limits how far a clock steps past the last timestamp that it issued or observed, in
// microseconds.
const maxGap = 16

// NewClock returns a Clock that gets the wall clock time from the function that the caller passes.
// The Clock randomizes two things: the last three digits of each timestamp, and how far it advances
// past an observed timestamp. Without this randomness, two processes that observe the same
// timestamp would issue the same next timestamp, and readers could alternate between the two
// writes.
func NewClock(now func() time.Time) *Clock {
	return &Clock{now: now, slot: func() Timestamp { return rand.N[Timestamp](Processes) }, gap: func() Timestamp { return 1 + rand.N[Timestamp](maxGap) }}
}

// NewClockOf returns a deterministic clock for tests. Its processID must be less than Processes.
// Two clocks with the same ID may issue the same timestamp.
func NewClockOf(now func() time.Time, processID int) *Clock {
	return &Clock{now: now, slot: func() Timestamp { return Timestamp(processID) }, gap: func() Timestamp { return 1 }}
}

// Next returns a timestamp that is newer than every timestamp that the clock has issued or
// observed.
func (c *Clock) Next() Timestamp {
	wall := Timestamp(c.now().UnixMicro())
	c.mu.Lock()
	defer c.mu.Unlock()
	if last := c.last / Tags; wall <= last {
		wall = last + c.gap()
	}
	c.last = wall*Tags + 2*Stamps*c.slot()
	return c.last
}

// Observe advances the clock to a timestamp that another process wrote. If t is more than MaxAhead
// ahead of the wall clock, it leaves the clock unchanged and returns false.
func (c *Clock) Observe(t Timestamp) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t <= c.last {
		return true
	}
	if t > Timestamp(c.now().Add(MaxAhead).UnixNano()) {
		return false
	}
	c.last = t
	return true
}
