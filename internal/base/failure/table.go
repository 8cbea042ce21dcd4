// Package failure remembers recent failures, so that the status can report those that persist even
// if no check has foreseen their cause.
//
// A failure is transient at first. It is persistent once it has repeated for long enough, and it
// ends with a success or after a quiet period. Limits defines these periods.
//
// A regression is the failure of a habit, that is, of something that clients have done before.
package failure

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxEntries limits the number of entries of a Table.
	maxEntries = 64
	// maxRequests limits how many failed requests an entry remembers.
	maxRequests = 64
)

// Limits says when failures are persistent, and when they end.
type Limits struct {
	// Count failures are persistent if the first and the last of them are at least Span apart.
	Count int
	Span  time.Duration
	// Recovery is how long after the last failure an entry ends, if other requests of its class
	// have succeeded in the meantime. Their success alone proves little: a cache serves most pulls
	// while its upstream is down. They do not count at all once one request has kept failing for
	// this long.
	Recovery time.Duration
	// Quiet is how long after the last failure an entry ends without any success.
	Quiet time.Duration
}

// Key identifies failures that are counted together.
type Key struct {
	Class string // what has failed, such as the reading of manifests
	Cause string // what is at fault, such as an upstream registry; "" if unknown
}

// Failure is one failed attempt. Its texts are shown to operators, so they must not come from a
// client.
type Failure struct {
	Key
	Message string // the details, such as a status code
	Remedy  string // what the operator should do; may be ""
	Request uint64 // a hash that the retries of a request share
}

// Entry describes the recent failures that have the same Key.
type Entry struct {
	Key
	Message      string // the message of the last failure
	Remedy       string // the remedy of the last failure
	Count        int
	First, Last  time.Time
	IsPersistent bool
}

// DescribeCount returns a suffix for a sentence, such as " (3 times, last at TIME)".
func (e Entry) DescribeCount() string {
	last := e.Last.UTC().Format(time.RFC3339)
	if e.Count == 1 {
		return " (once, at " + last + ")"
	}
	return fmt.Sprintf(" (%d times, last at %s)", e.Count, last)
}

type entry struct {
	Entry
	requests       map[uint64]time.Time // when each request first failed
	isRetryFailing bool                 // one request has kept failing for Limits.Recovery
	hasSuccess     bool                 // another request has succeeded since the last failure
}

// Table holds a bounded number of recent failures. It is safe for concurrent use.
type Table struct {
	size atomic.Int32 // the number of entries, for IsEmpty

	mu      sync.Mutex
	limits  Limits
	entries map[Key]*entry
}

// NewTable returns an empty Table.
func NewTable(limits Limits) *Table { return &Table{limits: limits, entries: make(map[Key]*entry)} }

// SetLimits replaces the limits.
func (t *Table) SetLimits(limits Limits) {
	t.update(func() { t.limits = limits })
}

// IsEmpty reports whether the table has no entries. It takes no lock, so callers can use it to skip
// Succeed. Entries that have ended count until the next call of Sweep or another method.
func (t *Table) IsEmpty() bool { return t.size.Load() == 0 }

// update removes the entries that have ended, and calls change with the lock held.
func (t *Table) update(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.entries, func(_ Key, e *entry) bool {
		quiet := time.Since(e.Last)
		hasRecovered := e.hasSuccess && !e.isRetryFailing && quiet >= t.limits.Recovery
		return hasRecovered || quiet >= t.limits.Quiet
	})
	change()
	t.size.Store(int32(len(t.entries)))
}

// Fail records a failure. If the table is full, it replaces the oldest transient entry. If all
// entries are persistent, it ignores the failure.
func (t *Table) Fail(f Failure) {
	t.update(func() {
		now := time.Now()
		e := t.entries[f.Key]
		if e == nil {
			if !t.makeRoom() {
				return
			}
			e = &entry{Entry: Entry{Key: f.Key, First: now}, requests: make(map[uint64]time.Time)}
			t.entries[f.Key] = e
		}
		e.Message = f.Message
		e.Remedy = f.Remedy
		e.Count++
		e.Last = now
		e.IsPersistent = e.Count >= t.limits.Count && now.Sub(e.First) >= t.limits.Span
		e.hasSuccess = false
		if first, isRetry := e.requests[f.Request]; isRetry {
			e.isRetryFailing = e.isRetryFailing || now.Sub(first) >= t.limits.Recovery
			return
		}
		if len(e.requests) == maxRequests {
			for request := range e.requests {
				delete(e.requests, request)
				break
			}
		}
		e.requests[f.Request] = now
	})
}

// makeRoom reports whether the table has room for another entry, after evicting one if necessary.
func (t *Table) makeRoom() bool {
	if len(t.entries) < maxEntries {
		return true
	}
	var oldest *entry
	for _, e := range t.entries {
		if !e.IsPersistent && (oldest == nil || e.Last.Before(oldest.Last)) {
			oldest = e
		}
	}
	if oldest == nil {
		return false
	}
	delete(t.entries, oldest.Key)
	return true
}

// Succeed records a success. It ends the entries of the class in which the same request has failed.
// The other entries of the class end after Limits.Recovery.
func (t *Table) Succeed(class string, request uint64) {
	t.update(func() {
		for key, e := range t.entries {
			if key.Class != class {
				continue
			}
			e.hasSuccess = true
			if _, hasFailed := e.requests[request]; hasFailed {
				delete(t.entries, key)
			}
		}
	})
}

// Sweep removes the entries that have ended.
func (t *Table) Sweep() { t.update(func() {}) }

// Clear ends all entries.
func (t *Table) Clear() {
	t.update(func() { clear(t.entries) })
}

// Entries returns the entries that have not ended, sorted by their keys.
func (t *Table) Entries() (list []Entry) {
	t.update(func() {
		for _, e := range t.entries {
			list = append(list, e.Entry)
		}
	})
	slices.SortFunc(list, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Cause, b.Cause)) })
	return list
}
