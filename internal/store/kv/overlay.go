package kv

import (
	"context"
	"crypto/sha512"
	"errors"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Overlay is a copy-on-write view of a Store: it keeps all writes and removals in memory, and never
// changes the underlying Store. Keys that were not changed through the Overlay are read from the
// underlying Store. A write's conditions (IfNotNewer and IfSum) are checked only against earlier
// writes to the Overlay, so the first write to a key never conflicts.
//
// An Overlay is used for dry runs and reports, which must not slow down the registry's clients. It
// therefore pauses between requests, and is busy for at most half of the time. It does not pause
// while the underlying Store reports that the registry is idle.
type Overlay struct {
	KeysOnly
	base Store
	duty throttle.Duty

	mu      sync.Mutex
	changes map[overlayKey]overlayValue
	room    int   // how many more bytes of changes the Overlay may hold
	large   int64 // this Overlay's part of largeOverlayBytes
}

// largeOverlayValue is the size in bytes above which a replaced value counts as large.
const largeOverlayValue = 128 << 10

// largeOverlayBytes is the size of the large values in all open Overlays. A deleted manifest keeps
// its content, so a dry run could otherwise exhaust the memory with a hundred deletions.
var largeOverlayBytes atomic.Int64

type overlayKey struct {
	group uint32
	key   string
}

// overlayValue is a value that was written or removed through the Overlay. The existing bytes of
// the field "data" are never modified, because concurrent readers share the slice.
type overlayValue struct {
	data      []byte
	timestamp format.Timestamp
	removed   bool
	large     int64 // the bytes that count in largeOverlayBytes
}

// overlayKeyOverhead is the approximate memory that an Overlay needs for each change, in bytes, not
// counting the key and the value.
const overlayKeyOverhead = 100

// ErrOverlayFull means that the changes in an Overlay have reached a limit; see NewOverlay.
var ErrOverlayFull = errors.New("the dry run has too many changes to keep in memory; preview fewer images or retention rules at a time")

// NewOverlay returns an Overlay that holds up to maxBytes of changes. In addition, the values above
// 128 KiB in all Overlays may take only a third of the Go runtime's memory limit. Further writes
// fail with ErrOverlayFull. The caller must close the Overlay.
func NewOverlay(base Store, maxBytes int) *Overlay {
	o := &Overlay{base: base, changes: make(map[overlayKey]overlayValue), room: maxBytes}
	if reporter, ok := base.(IdleReporter); ok {
		o.duty.Idle = reporter.Idle
	}
	// The inner overlay already pauses. Each would count the other's pauses as work, and the two
	// would pause in turn.
	if _, isNested := base.(*Overlay); isNested {
		o.duty.Idle = func(context.Context) bool { return true }
	}
	return o
}

// Close lets other Overlays use this one's share of the memory.
func (o *Overlay) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	largeOverlayBytes.Add(-o.large)
	o.large = 0
}

// IdleReporter is a Store that can tell whether the registry is serving requests.
type IdleReporter interface {
	// Idle returns true only if it is certain that the registry has not used the store recently.
	Idle(ctx context.Context) bool
}

// Groups implements Store.
func (o *Overlay) Groups() []uint32 { return o.base.Groups() }

// Read implements Store.
func (o *Overlay) Read(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error) {
	if err := o.duty.Wait(ctx); err != nil {
		return Value{}, err
	}
	if v, changed := o.changed(group, key); changed {
		return v.read(offset, size)
	}
	return o.base.Read(ctx, group, key, offset, size)
}

// Salvage implements Store. If the key was not changed through the Overlay, Salvage forwards the
// call to the underlying Store, so that a caller can still read the intact entries of a damaged
// list.
func (o *Overlay) Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error) {
	if v, changed := o.changed(group, key); changed {
		return v.read(offset, size)
	}
	return o.base.Salvage(ctx, group, key, offset, size)
}

func (v *overlayValue) read(offset, size uint64) (Value, error) {
	length := uint64(len(v.data))
	switch {
	case v.removed:
		return Value{}, ErrNotFound
	case offset >= length:
		return Value{}, ErrPastEnd
	case size == 0 || size > length-offset:
		size = length - offset
	}
	return NewValue(slices.Clone(v.data[offset:offset+size]), length, nil), nil
}

// Batch implements Batcher. If the batch consists only of reads of unchanged keys, Batch forwards
// it to the underlying Store. Otherwise it executes each part separately.
func (o *Overlay) Batch(ctx context.Context, group uint32, parts []Part) {
	batcher, ok := o.base.(Batcher)
	ok = ok && !slices.ContainsFunc(parts, func(p Part) bool {
		_, changed := o.changed(group, p.Key)
		return changed || p.Write != nil
	})
	if ok && o.duty.Wait(ctx) == nil {
		batcher.Batch(ctx, group, parts)
		return
	}
	SendEach(ctx, o, group, parts)
}

// Write implements Store.
func (o *Overlay) Write(ctx context.Context, group uint32, key string, w Write) error {
	var stored []byte
	if _, changed := o.changed(group, key); w.Append && !changed {
		v, err := o.base.Read(ctx, group, key, 0, 0)
		if err != nil && !IsNotFound(err) && !IsPastEnd(err) {
			return err
		}
		stored = slices.Clone(v.Data)
		v.Release()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	old, changed := o.changes[overlayKey{group, key}]
	if changed && !old.removed && (w.IfNotNewer && old.timestamp > w.Timestamp || w.IfSum != nil && *w.IfSum != sha512.Sum512(old.data)) {
		return ErrConflict
	}
	if changed && w.Append {
		stored = old.data
	}
	for _, part := range w.Data {
		stored = append(stored, part...)
	}
	v := overlayValue{data: stored, timestamp: w.Timestamp}
	if !w.Append && len(stored) > largeOverlayValue {
		v.large = int64(len(stored))
	}
	return o.set(group, key, v)
}

// Remove implements Store.
func (o *Overlay) Remove(ctx context.Context, group uint32, key string) error {
	v, err := o.Read(ctx, group, key, 0, 1)
	v.Release()
	if err != nil && !IsPastEnd(err) && !IsDamage(err) {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.set(group, key, overlayValue{removed: true})
}

// SyncState implements SyncTracker. It returns the group's sync state in the underlying Store, so
// that a dry run counts the same groups toward a quorum as the real operation would.
func (o *Overlay) SyncState(ctx context.Context, group uint32) (SyncState, error) {
	if tracker, ok := o.base.(SyncTracker); ok {
		return tracker.SyncState(ctx, group)
	}
	return SyncState{}, nil
}

// RefreshSyncState implements SyncTracker.
func (o *Overlay) RefreshSyncState(ctx context.Context, group uint32) (SyncState, error) {
	if tracker, ok := o.base.(SyncTracker); ok {
		return tracker.RefreshSyncState(ctx, group)
	}
	return SyncState{}, nil
}

// MarkInSync implements SyncTracker. It does nothing.
func (*Overlay) MarkInSync(context.Context, uint32, format.Timestamp, int) error { return nil }

// MarkBootstrap implements SyncTracker. It does nothing.
func (*Overlay) MarkBootstrap(context.Context, uint32, format.Timestamp, int) error { return nil }

func (o *Overlay) changed(group uint32, key string) (v overlayValue, changed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	v, changed = o.changes[overlayKey{group, key}]
	return v, changed
}

// set stores a change. The caller must hold o.mu.
func (o *Overlay) set(group uint32, key string, v overlayValue) error {
	old, changed := o.changes[overlayKey{group, key}]
	growth := len(v.data) - len(old.data)
	if !changed {
		growth += len(key) + overlayKeyOverhead
	}
	if growth > o.room {
		return ErrOverlayFull
	}
	if err := o.countLarge(v.large - old.large); err != nil {
		return err
	}
	o.room -= growth
	o.changes[overlayKey{group, key}] = v
	return nil
}

// countLarge changes largeOverlayBytes within its limit. The caller must hold o.mu.
func (o *Overlay) countLarge(growth int64) error {
	total := largeOverlayBytes.Add(growth)
	if growth > 0 && total > debug.SetMemoryLimit(-1)/3 {
		largeOverlayBytes.Add(-growth)
		return ErrOverlayFull
	}
	o.large += growth
	return nil
}
