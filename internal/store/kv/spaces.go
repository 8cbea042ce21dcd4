package kv

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// Spaces tracks which groups of a Store are full or read-only.
type Spaces struct {
	groups []uint32
	spaces map[uint32]*space
	try    func(ctx context.Context, group uint32, size int64) error

	refusals loop.Signal
}

// NewSpaces returns a Spaces for the given groups of a Store. The Store must report the result of
// each write by calling Spaces.Wrote. To test a group, tryWrite must write a record of the given
// size under ProbeKey, and then remove the record.
func NewSpaces(groups []uint32, tryWrite func(ctx context.Context, group uint32, size int64) error) *Spaces {
	s := &Spaces{groups: groups, spaces: make(map[uint32]*space, len(groups)), try: tryWrite}
	for _, g := range groups {
		s.spaces[g] = new(space)
	}
	return s
}

// ProbeKey is the key of the record that tests whether a group accepts writes. The record's kind is
// format.RecordForeign, so scans ignore it.
const ProbeKey = "space:tried"

// Wrote updates a group's full or read-only state with the result of a write.
func (s *Spaces) Wrote(ctx context.Context, group uint32, data [][]byte, err error) {
	s.spaces[group].wrote(sizeOf(data), UsesReserve(ctx), err)
	if errors.Is(err, ErrNoSpace) {
		s.refusals.Notify()
	}
}

// Refusals reports each change of LastRefusal.
func (s *Spaces) Refusals() *loop.Signal { return &s.refusals }

// Full lists the groups that have no space for writes.
func (s *Spaces) Full() []uint32 {
	return s.refusing(func(r *space) bool { return r.refused.Load() != 0 })
}

// ReadOnly lists the groups that refuse writes because they are read-only, as after a disk error.
func (s *Spaces) ReadOnly() []uint32 {
	return s.refusing(func(r *space) bool { return r.readOnly.Load() })
}

func (s *Spaces) refusing(is func(*space) bool) []uint32 {
	return slices.DeleteFunc(slices.Clone(s.groups), func(g uint32) bool { return !is(s.spaces[g]) })
}

// LastRefusal returns when a write last failed for lack of space, or the zero time if none did.
func (s *Spaces) LastRefusal() (last time.Time) {
	for _, g := range s.groups {
		if ns := s.spaces[g].last.Load(); ns != 0 && time.Unix(0, ns).After(last) {
			last = time.Unix(0, ns)
		}
	}
	return last
}

// RetryRefused tests whether the full or read-only groups accept writes again, so that their state
// is updated even if no client writes. For the test, it writes and removes a record with the size
// of the write that was refused.
func (s *Spaces) RetryRefused(ctx context.Context) {
	var groups sync.WaitGroup
	for _, g := range s.groups {
		if r := s.spaces[g]; r.retryDue() {
			groups.Go(func() { r.retried(s.try(ctx, g, max(r.refused.Load(), 1))) })
		}
	}
	groups.Wait()
}

// space tracks whether a group accepts writes. A full disk refuses chunks but still accepts small
// records, so a successful write does not prove that larger writes fit.
type space struct {
	refused  atomic.Int64 // size of the smallest write that failed for lack of space, in bytes; 0 if there is space
	readOnly atomic.Bool
	last     atomic.Int64 // time of the last failure for lack of space, in nanoseconds since 1970
	tried    atomic.Int64 // time of the last test write by RetryRefused, in nanoseconds since 1970
}

// retryInterval is the minimum time between two test writes to a group that is full or read-only.
const retryInterval = 5 * time.Second

func (r *space) retryDue() bool {
	if r.refused.Load() == 0 && !r.readOnly.Load() {
		return false
	}
	now, tried := time.Now().UnixNano(), r.tried.Load()
	return now-max(tried, r.last.Load()) >= int64(retryInterval) && r.tried.CompareAndSwap(tried, now)
}

// retried updates the group's full or read-only state with the result of a test write from
// RetryRefused.
func (r *space) retried(err error) {
	switch {
	case err == nil:
		r.refused.Store(0)
		r.readOnly.Store(false)
	case errors.Is(err, ErrNoSpace):
		r.readOnly.Store(false)
	case errors.Is(err, ErrReadOnly):
		r.readOnly.Store(true)
	}
}

// wrote updates the group's full or read-only state with the result of a write. If the write was
// allowed to use reserved space, its success does not prove that ordinary writes fit.
func (r *space) wrote(size int64, usedReserve bool, err error) {
	refused, none := r.refused.Load(), errors.Is(err, ErrNoSpace)
	if readOnly := errors.Is(err, ErrReadOnly); (readOnly || none || err == nil) && r.readOnly.Load() != readOnly {
		r.readOnly.Store(readOnly)
	}
	if !none && (err != nil || refused == 0 || usedReserve) {
		return
	}
	switch {
	case none:
		r.last.Store(time.Now().UnixNano())
		if refused == 0 || size < refused {
			r.refused.Store(size)
		}
	case size >= refused:
		r.refused.Store(0)
	}
}

// sizeOf returns the size of a write in bytes, plus one. The result is never 0, because 0 in
// space.refused means that the group has space.
func sizeOf(data [][]byte) int64 {
	size := int64(1)
	for _, b := range data {
		size += int64(len(b))
	}
	return size
}
