package engine

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// replay adds the frames after the given log position to the index. It returns true if read errors
// made it skip parts of the log.
func (s *DB) replay(ids []uint64, from position) (unread bool, err error) {
	start := func(id uint64) uint64 {
		if id == from.segment {
			return from.offset
		}
		return 0
	}
	ids = slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool {
		return id < from.segment || id == from.segment && s.segments[id].end < from.offset
	})
	log := replay{store: s, last: from.seq, lastIn: from.segment, durable: from.seq, reported: time.Now()}
	for _, id := range ids {
		log.total += s.segments[id].end - start(id)
	}
	// Find out up to which sequence number the log is confirmed as durable. That is the highest
	// frame.durable in any header. Scan the segments from newest to oldest, and stop once all
	// frames in the older segments are confirmed, because those frames cannot raise the result.
	for _, id := range slices.Backward(ids) {
		first := uint64(0)
		_, failed, err := s.eachFrame(s.segments[id], start(id), s.unconfirmed(s.segments[id]), func(f *frame, _ uint64) error {
			if first == 0 {
				first = f.seq
			}
			log.durable = max(log.durable, f.durable)
			return nil
		})
		if err != nil {
			return false, err
		}
		log.unread = log.unread || failed
		if first != 0 && first <= log.durable+1 {
			break
		}
	}
	for _, id := range ids {
		if err := log.segment(s.segments[id], start(id)); err != nil {
			return false, err
		}
	}
	return log.unread, nil
}

// replay is the state of crash recovery, which applies the part of the log that is not in the index
// yet.
//
// The frames at the end of the log, up to Options.MaxUnsynced bytes, have no later frame that
// confirms them as durable, so their sync may have failed. After a failed sync, Linux keeps the
// unwritten data in the page cache, marks it as clean, and eventually drops it; another sync would
// succeed without writing it. The replay therefore rewrites and syncs these frames before it trusts
// them.
type replay struct {
	store     *DB
	last      uint64 // sequence number of the most recently replayed frame
	lastIn    uint64 // segment of the most recently replayed frame
	durable   uint64 // highest sequence number that any frame confirms as durable
	truncated bool   // a crash has truncated the log, so all further frames are dropped
	unread    bool   // a read error has occurred, so frames that seem missing may still exist
	failed    error  // the write or sync error that has stopped the rewriting of frames

	done, total uint64 // progress in bytes
	reported    time.Time
	logged      time.Time
}

// replayBatch is the number of frames that a replay applies in one batch of index updates.
const replayBatch = 1000

// segment adds the frames of segment g to the index, starting at the offset pos. It logs and skips
// damaged frames.
func (l *replay) segment(g *segment, pos uint64) error {
	s := l.store
	b := s.index.begin()
	states := make(map[Key]*record)
	var unconfirmed []Key // the keys whose frames were not confirmed as durable, and were therefore rewritten
	n := 0
	dropped := 0
	written := false
	commit := func(end uint64) error {
		if written {
			l.sync(g)
		}
		if l.failed != nil {
			s.failReads(unconfirmed, states, l.failed)
		}
		for key, r := range states {
			b.set(key, r)
		}
		for id := range b.touched {
			b.touched[id] = s.live[id]
		}
		b.records = s.records
		if s.skipped || len(s.holes) > 0 {
			// The rebuild has skipped damaged data, so the next start must not resume it.
			// Deleting keySources makes that start begin a new rebuild.
			_ = b.b.Delete([]byte{keySources}, nil)
		}
		if err := b.commit(position{g.id, end, s.seq}); err != nil {
			return err
		}
		if n := s.index.fsys.inMemory(); n > maxIndexInMemory {
			return fmt.Errorf("%w: no room for the index on disk, and the %d MiB kept in memory instead exceed the limit (%w)", ErrNoSpace, n>>20, s.index.fsys.detached())
		}
		b = s.index.begin()
		n = 0
		written = false
		unconfirmed = unconfirmed[:0]
		clear(states)
		return s.checkpointRebuild()
	}
	began, size := l.done, g.end-pos
	end, unread, err := s.eachFrame(g, pos, s.unconfirmed(g), func(f *frame, at uint64) error {
		l.progress(began + at - pos)
		s.seq = max(s.seq, f.seq, f.version)
		if f.seq > l.last+1 && l.durable <= l.last && !l.unread {
			l.truncated = true
		}
		// A gap in the sequence numbers means that durable frames were lost, except in three cases:
		//   - The latest crash has caused it (l.truncated).
		//   - A void frame follows it. An earlier crash has caused such a gap, and the replay after
		//     that crash has voided the frames after the gap.
		//   - Whole segments are absent at the gap, because compaction has removed them.
		wasCompacted := g.id > l.lastIn+1 && at == pos
		followsLoss := f.seq > l.last+1 && !l.truncated && f.kind != kindVoid && !wasCompacted
		if followsLoss {
			l.noteHole(g, at)
		}
		if followsLoss && s.opt.NoGaps {
			return gapError(g, at)
		}
		l.last, l.lastIn = f.seq, g.id
		if l.truncated && f.kind != kindVoid {
			if dropped == 0 && at < g.synced { // A crash would have spared this frame.
				l.noteHole(g, at)
			}
			dropped++
			if s.opt.ReadOnly {
				return nil
			}
			written = true
			return g.void(at, *f)
		}
		// Rewrite a frame that is not confirmed as durable. A read-only store skips this step,
		// because it acknowledges no changes.
		if f.seq > l.durable && !s.opt.ReadOnly {
			written = true
			l.rewrite(g, at, f)
			if f.kind == kindPut || f.kind == kindDelete { // frames of other kinds do not change a record
				unconfirmed = append(unconfirmed, f.key)
			}
		}
		if f.kind == kindVoid {
			return nil
		}
		if f.kind == kindMap {
			if err := readParts(g, at, f); err != nil {
				return err
			}
		}
		old, ok := states[f.key]
		if !ok {
			var err error
			if old, err = s.index.get(f.key); err != nil {
				return fmt.Errorf("%w: %w", errIndex, err)
			}
		}
		now, ok := old.apply(f, g.id, at)
		if !ok {
			return nil
		}
		s.updateCounters(old, now)
		old.addLiveBytes(b.touched, 0)
		now.addLiveBytes(b.touched, 0)
		states[f.key] = now
		n++
		if n >= replayBatch {
			return commit(at + frameSize(f.dataLen))
		}
		return nil
	})
	if err != nil {
		return err
	}
	if dropped > 0 {
		s.opt.Logger.Warn("a crash has truncated the log; dropped later changes, which were never acknowledged", "file", g.path, "changes", dropped)
	}
	if err := l.checkEnd(g, end); err != nil {
		return err
	}
	l.unread = l.unread || unread
	if err := commit(end); err != nil {
		return err
	}
	g.allocated = end
	// The segment ends after its last valid frame. After a read error, however, leave the end
	// unchanged: the rest of the file may contain frames that become readable later.
	if !l.unread {
		g.end = end
		if l.failed == nil {
			g.synced = end
		}
	}
	l.done = began + size
	return nil
}

// checkEnd looks for a loss after the last valid frame of g. Usually, the first frame of the next
// segment reveals it. If that segment is empty or was compacted, only the list of segments does.
func (l *replay) checkEnd(g *segment, end uint64) error {
	s := l.store
	next := s.segments[g.id+1]
	hasNextFrame := next != nil && next.synced > 0
	if end >= g.synced || hasNextFrame {
		return nil
	}
	l.noteHole(g, g.synced)
	endsLog := g.id+1 == s.nextID()
	if s.opt.NoGaps && !endsLog {
		return gapError(g, g.synced)
	}
	return nil
}

func gapError(g *segment, at uint64) error {
	return fmt.Errorf("%w: changes before byte %d of %s are damaged, and it is unknown which records they affect", ErrLoss, at, g.path)
}

// noteHole notes that durable frames are missing before an offset of g.
func (l *replay) noteHole(g *segment, at uint64) {
	place := fmt.Sprintf("%s@%d", filepath.Base(g.path), at)
	l.store.incomplete = append(l.store.incomplete, place)
	l.store.holes = append(l.store.holes, fmt.Sprintf("%s after change %d", place, l.last))
}

// rewrite reads a frame and writes the same bytes back in place. That marks the frame's pages as
// dirty, so that the next sync writes them to the disk even if an earlier sync has failed.
func (l *replay) rewrite(g *segment, at uint64, f *frame) {
	size := frameSize(f.dataLen)
	if f.kind == kindVoid { // the data of a void frame is never read
		size = headerSize
	}
	buf := make([]byte, min(size, writePiece))
	for end := at + size; at < end && l.failed == nil; at += uint64(len(buf)) {
		buf = buf[:min(uint64(len(buf)), end-at)]
		err := retryRead(func() error { return readFull(g, buf, at) })
		if err == nil {
			err = l.store.diskReserve.use(func() error { _, err := g.file.WriteAt(buf, int64(at)); return err })
		}
		l.fail(err)
	}
}

// sync makes rewritten frames durable.
func (l *replay) sync(g *segment) {
	if l.failed == nil {
		l.fail(g.sync())
	}
}

// fail records that the disk is not writable, and makes the store read-only. It also stops all
// writes of the index to the disk, because the index on disk must refer only to durable data.
func (l *replay) fail(err error) {
	if err != nil && l.failed == nil {
		l.failed = l.store.fail(err)
		l.store.index.fsys.detach(err)
	}
}

// failReads makes reads fail for the given keys, because the most recent change of each key may not
// survive a restart. The store does the same after a sync fails during normal operation.
func (s *DB) failReads(keys []Key, states map[Key]*record, why error) {
	for _, key := range keys {
		c := &Commit{store: s, key: key, record: states[key], done: make(chan struct{}), err: why}
		close(c.done)
		s.overlay[key] = c
	}
}

const (
	// progressEvery is how often a replay calls Options.Progress. progressLogged is how often it
	// logs its progress.
	progressEvery  = time.Second
	progressLogged = 10 * time.Second
)

// progress passes the number of replayed bytes to Options.Progress and logs it, at most as often as
// progressEvery and progressLogged allow.
func (l *replay) progress(done uint64) {
	now := time.Now()
	if now.Sub(l.reported) < progressEvery {
		return
	}
	l.reported = now
	l.store.opt.Progress(int64(done), int64(l.total))
	if now.Sub(l.logged) >= progressLogged {
		l.logged = now
		l.store.opt.Logger.Info("reading the log of changes", "directory", l.store.dir, "done", percent(done, l.total))
	}
}

func percent(done, total uint64) string {
	return fmt.Sprintf("%d%%", done*100/max(total, 1))
}

// readParts decodes the data of a map frame, whose checksums were already verified.
func readParts(g *segment, pos uint64, f *frame) error {
	b := make([]byte, f.dataLen)
	err := retryRead(func() error { return readFull(g, b, pos+headerSize+tableSize(f.dataLen)) })
	if err == nil {
		f.parts, err = decodeRecord(b)
	}
	return err
}

// maxIndexInMemory limits how many bytes of index files a replay may keep in memory when it cannot
// write them to the disk. Beyond the limit, Open fails with ErrNoSpace.
const maxIndexInMemory = 256 << 20
