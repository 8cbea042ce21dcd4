package engine

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// append allocates space in the log for the frame f, and writes the frame with its data. It then
// applies the frame to "old", the key's current record, and makes the result the key's newest
// state. The caller must hold the key's lock.
func (s *DB) append(ctx context.Context, old *record, f *frame, data [][]byte) (*Commit, error) {
	size := frameSize(f.dataLen)
	cost := min(int64(size), s.opt.MaxUnsynced)
	if !s.unsynced.TryAcquire(cost) {
		done := s.requestSync()
		err := s.unsynced.Acquire(ctx, cost)
		done()
		if err != nil {
			return nil, context.Cause(ctx)
		}
	}
	if err := s.failure(); err != nil {
		s.unsynced.Release(cost)
		return nil, err
	}
	c := &Commit{
		store: s, key: f.key, old: old, cost: cost, done: make(chan struct{}),
		now: s.opt.Sync != SyncAlways, void: f.kind == kindVoid, lazy: f.lazy, cold: f.cold,
		deferred: f.deferred && s.opt.Sync == SyncAlways,
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		s.unsynced.Release(cost)
		return nil, ErrClosed
	}
	g, pos, err := s.reserve(size, f.reserve)
	if err != nil {
		s.mu.Unlock()
		s.unsynced.Release(cost)
		return nil, err
	}
	s.seq++
	f.seq = s.seq
	f.durable = s.durable
	c.seq = s.seq
	if f.version == 0 { // a frame from compaction already has a version, which must be kept
		f.version = f.seq
	}
	c.segment = g
	c.pos = pos
	c.end = pos + size
	s.pending = append(s.pending, c)
	s.newest = c
	*s.lastChanges.of(&f.key) = c.seq
	if !c.lazy && !c.deferred {
		s.awaited = c.seq
	}
	s.mu.Unlock()

	if err = g.write(pos, f, data); isNoSpace(err) {
		err = s.diskReserve.useUpTo(f.reserve, func() error { return g.write(pos, f, data) })
	}
	if err != nil {
		// Replace the failed frame with a void frame, which readers of the log skip.
		if verr := s.diskReserve.use(func() error { return g.void(pos, *f) }); verr != nil {
			err = s.fail(fmt.Errorf("%w; rolling back the write also failed: %w", err, verr))
		} else {
			err = diskError(err)
		}
		f.kind = kindVoid
		// The next sync records c.end as the segment's durable length. After a failed write, the
		// file may end before the frame does, so leave the frame out.
		c.end = pos
	}
	c.record, _ = old.apply(f, g.id, pos)

	s.mu.Lock()
	c.written, c.err = true, err
	switch {
	case c.void:
	case err == nil:
		s.overlay[f.key] = c
		*s.revisions.of(&f.key) = 0
	default:
		c.record = old
	}
	// Wake the syncer now, unless this change and all later ones are lazy or deferred. Changes
	// become durable in log order, so any other later change is waiting for this one.
	awaited := s.awaited >= c.seq
	s.mu.Unlock()
	s.opt.Writes.Notify()
	if awaited || s.syncRequests.Load() > 0 {
		s.wakeSyncer()
	}
	// Start the timer that syncs lazy changes after lazySync. Do so even if the syncer was just
	// woken for a sync request, because the request may end before the syncer sees this change.
	if c.lazy && !awaited && s.syncDue.CompareAndSwap(false, true) {
		time.AfterFunc(lazySync, func() {
			s.syncDue.Store(false)
			s.lazyOverdue.Store(true)
			s.wakeSyncer()
		})
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// lazySync is the longest delay before a change with Change.Lazy is synced.
const lazySync = time.Second

// requestSync makes the syncer goroutine sync continuously, without its usual delay, until the
// caller calls the returned function. A single sync would not be enough, because it does not cover
// frames that are still being written.
func (s *DB) requestSync() (done func()) {
	s.syncRequests.Add(1)
	s.wakeSyncer()
	return func() { s.syncRequests.Add(-1) }
}

func (s *DB) wakeSyncer() { loop.Wake(s.wake) }

// syncer implements group commit: it makes pending changes durable, in batches as large as
// possible.
func (s *DB) syncer() {
	defer s.wg.Done()
	for {
		closing := false
		select {
		case <-s.wake:
		case <-s.closing:
			closing = true
		}
		if s.opt.Sync != SyncAlways && !closing {
			s.awaitSync()
		}
		for (closing || s.needsSync()) && s.syncOnce() {
		}
		if closing {
			return
		}
	}
}

// needsSync reports whether the pending changes must be synced now. If all of them are lazy
// (Change.Lazy), they can wait until lazySync has passed or a caller requests a sync. Syncing them
// sooner could delay the next urgent change, because only one sync runs at a time.
func (s *DB) needsSync() bool {
	if s.lazyOverdue.Swap(false) || s.syncRequests.Load() > 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.awaited > s.durable
}

// awaitSync waits until a sync is due. A sync is due when the sync interval has passed, when enough
// unsynced data has accumulated, or when a caller is waiting for a sync.
func (s *DB) awaitSync() {
	interval := s.opt.SyncInterval
	if s.opt.Sync == SyncNone {
		interval = 30 * time.Second // with SyncNone, syncs serve only to keep the index up to date
	}
	due := time.NewTimer(interval)
	defer due.Stop()
	for s.syncRequests.Load() == 0 {
		if !s.unsynced.TryAcquire(s.opt.MaxUnsynced / 2) {
			return
		}
		s.unsynced.Release(s.opt.MaxUnsynced / 2)
		select {
		case <-due.C:
			return
		case <-s.closing:
			return
		case <-s.wake:
		}
	}
}

// syncOnce syncs the longest prefix of the pending changes that is completely written. It returns
// false if that prefix is empty.
func (s *DB) syncOnce() bool {
	// Yield, so that other goroutines can add their changes first. One sync costs the same no
	// matter how many changes it covers.
	runtime.Gosched()
	s.mu.Lock()
	n := 0
	for n < len(s.pending) && s.pending[n].written {
		n++
	}
	batch := s.pending[:n:n]
	s.pending = s.pending[n:]
	if len(s.pending) == 0 {
		s.pending = nil
	}
	s.mu.Unlock()
	if n == 0 {
		return false
	}
	err := s.failure()
	var last *segment
	unlisted := false
	for _, c := range batch {
		if c.segment != last && err == nil {
			if e := c.segment.sync(); e != nil {
				err = s.fail(e)
			}
		}
		last = c.segment
	}
	s.mu.Lock()
	for _, c := range batch {
		unlisted = unlisted || !c.segment.listed
		if err == nil {
			c.segment.synced = max(c.segment.synced, c.end)
			s.trim(c.segment)
		}
	}
	s.mu.Unlock()
	if unlisted && err == nil {
		if e := s.writeList(); e != nil {
			s.opt.Logger.Warn("cannot write the list of segments; will try again", "directory", s.dir, "error", e)
		}
	}
	if err == nil {
		s.mu.Lock()
		s.durable = batch[n-1].seq
		s.mu.Unlock()
		if e := s.publish(batch); e != nil {
			err = s.fail(e)
		}
	}
	var cost int64
	s.mu.Lock()
	for _, c := range batch {
		if s.overlay[c.key] == c && err == nil {
			delete(s.overlay, c.key)
		}
		cost += c.cost
	}
	s.mu.Unlock()
	for _, c := range batch {
		if c.err == nil {
			c.err = err
		}
		close(c.done)
	}
	s.unsynced.Release(cost)
	for _, c := range batch {
		if c.cold && c.err == nil {
			dropCached(c.segment.file, int64(c.pos), int64(c.end-c.pos))
		}
	}
	return true
}

// publish adds durable changes to the index.
func (s *DB) publish(batch []*Commit) error {
	b := s.index.begin()
	s.mu.Lock()
	for _, c := range batch {
		if c.err != nil || c.void {
			continue
		}
		s.updateCounters(c.old, c.record)
		c.old.addLiveBytes(b.touched, 0)
		c.record.addLiveBytes(b.touched, 0)
	}
	for id := range b.touched {
		b.touched[id] = s.live[id]
	}
	b.records = s.records
	s.mu.Unlock()
	for _, c := range batch {
		if c.err == nil && !c.void {
			b.set(c.key, c.record)
		}
	}
	last := batch[len(batch)-1]
	if err := b.commit(position{last.segment.id, last.end, last.seq}); err != nil {
		return err
	}
	s.index.limitMemtable(b)
	return nil
}

// updateCounters updates the live bytes of segments and the number of records, after a record has
// changed from "old" to "now". DB.mu must be held, except during Open.
func (s *DB) updateCounters(old, now *record) {
	old.addLiveBytes(s.live, -1)
	now.addLiveBytes(s.live, 1)
	s.addLostRecord(old, -1)
	s.addLostRecord(now, 1)
	if old == nil && now != nil {
		s.records++
	} else if old != nil && now == nil {
		s.records--
	}
}
