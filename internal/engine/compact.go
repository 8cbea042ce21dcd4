package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// compactInterval is how often the engine looks for segments to compact.
	compactInterval = 10 * time.Second
	// garbageInterval is how often the engine checks for a burst of new garbage. Compaction starts
	// early, before compactInterval has passed, if the new garbage exceeds both the size of a
	// segment and 1/urgentShare of the free space.
	garbageInterval = 500 * time.Millisecond
	urgentShare     = 8
	// compactBelow is the percentage of live bytes below which a segment is compacted.
	compactBelow = 50
	// compactBelowFull is the percentage of live bytes below which a segment is compacted when
	// space is short: the disk is almost full, or has more garbage than free space.
	compactBelowFull = 80
	// compactRate limits the writes of background compaction, in bytes per second.
	compactRate = 64 << 20
	copyPiece   = 4 << 20
)

// compactor compacts segments in the background.
func (s *DB) compactor() {
	defer s.wg.Done()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-s.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	loggedFull := false // true once the full disk has been reported in the log
	for {
		s.diskReserve.refill(ctx)
		if s.awaitGarbage(ctx) != nil {
			return
		}
		percent, rate := int64(compactBelow), int64(compactRate)
		if s.almostFull() {
			percent, rate = compactBelowFull, 0
		} else if st := s.Stats(); st.DiskBytes > 0 && st.garbage() > st.FreeBytes {
			percent = compactBelowFull
		}
		err := s.compactSegments(ctx, percent, rate)
		if err != nil && ctx.Err() == nil && (!loggedFull || !isNoSpace(err)) {
			s.opt.Logger.Warn("compaction failed; will try again", "directory", s.dir, "error", err)
		}
		loggedFull = isNoSpace(err)
	}
}

// awaitGarbage waits for compactInterval, but returns early if much new garbage accumulates.
// Without the early return, a client that quickly writes and deletes data could fill the disk with
// garbage before the next compaction.
func (s *DB) awaitGarbage(ctx context.Context) error {
	before := s.Stats().garbage()
	firstWrite := s.opt.Writes.Next()
	for end := time.Now().Add(compactInterval); time.Now().Before(end); {
		if err := loop.Rest(ctx, firstWrite, garbageInterval, time.Until(end)); err != nil {
			return err
		}
		if st := s.Stats(); st.DiskBytes > 0 && st.garbage()-before > max(st.FreeBytes/urgentShare, s.opt.SegmentSize) {
			break
		}
	}
	return nil
}

// garbage returns the size of the dead data in bytes.
func (st Stats) garbage() int64 { return st.FileBytes - st.LiveBytes }

// almostFull reports whether the disk lacks room for two more segments.
func (s *DB) almostFull() bool {
	du, err := s.opt.FS.GetDiskUsage(s.dir)
	return err == nil && du.AvailBytes < uint64(s.diskReserve.missing()+2*s.opt.SegmentSize)
}

// Compact immediately compacts the segments that contain garbage, without a rate limit.
func (s *DB) Compact(ctx context.Context) error {
	err := s.compactSegments(ctx, 100, 0)
	s.diskReserve.refill(ctx)
	return err
}

// retireActive ends the appends to the active segment, so that the segment can be compacted. It
// does so only if the segment has more than "dead" bytes of garbage. This matters on a small disk,
// where the active segment is a large part of the store.
func (s *DB) retireActive(ctx context.Context, dead int64) error {
	if err := s.flush(ctx); err != nil { // flush first, because unsynced data would be counted as garbage
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.active; g != nil && int64(g.end)-s.live[g.id] > dead {
		s.active = nil
		s.trim(g)
	}
	return nil
}

// ignoredDead is the amount of garbage, in bytes, that compactSegments ignores in the active
// segment. Every compaction leaves a little garbage there, which is not worth another compaction.
const ignoredDead = 4 << 10

var errNoRoomToCompact = fmt.Errorf("%w: compacting a segment needs more room; delete more data, or free disk space", ErrNoSpace)

const (
	// roomTimeout is how long makeRoom waits for another compaction to finish. Meanwhile, it checks
	// every roomPollInterval whether that compaction has already released enough space.
	roomTimeout      = 10 * time.Second
	roomPollInterval = 10 * time.Millisecond
	// minDeadShare keeps makeRoom from compacting segments that would release little space. A
	// segment must contain at least Options.SegmentSize/minDeadShare bytes of garbage.
	minDeadShare = 64
	// maxIdleMoves limits fruitless work: makeRoom gives up after this many compactions in a row
	// have released no space. A few such compactions are normal. If a record spans several
	// segments, its space may be released only when all of them are compacted.
	maxIdleMoves = 16
)

// spaceRequest describes the space that a change needs after it failed on a full disk.
type spaceRequest struct {
	size uint64 // frame size in bytes
	// files is the number of diskReserve files that the change may use. It is 0 for an ordinary
	// write, which fails on a full disk instead of waiting for space.
	files int
	// freed is the value of the counter DB.freed before the change was attempted. A different value
	// later means that compaction has released space since.
	freed int64
}

// hasRoomFor reports whether the change described by n is worth retrying. That is the case if space
// was released since the change failed, and the disk now has room for the change.
func (s *DB) hasRoomFor(n spaceRequest) bool {
	spare, ok := s.diskReserve.available(n.files)
	return s.freed.Load() != n.freed && ok && spare >= int64(n.size)
}

// makeRoom compacts segments until the disk has room for the change described by n. It returns
// false if that is impossible. Only changes whose purpose is to release space wait for makeRoom.
//
// The segments with the highest share of garbage go first. If no segment is worth compacting,
// makeRoom waits for a running compaction of the index, which may release most of the index's
// space.
func (s *DB) makeRoom(ctx context.Context, n spaceRequest) bool {
	wait, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	look := time.NewTicker(roomPollInterval)
	defer look.Stop()
	for ours := false; !ours; {
		select {
		case s.compacting <- struct{}{}:
			defer func() { <-s.compacting }()
			ours = true
		case <-look.C: // check periodically, because the compaction that has the lock may take a long time
			if s.hasRoomFor(n) {
				return true
			}
		case <-wait.Done():
			return false
		}
	}
	least, idle := s.fileBytes(), 0
	for !s.hasRoomFor(n) { // another compaction may already have released enough space
		g := s.bestToCompact(ctx)
		if g == nil && s.index.shrinks() && wait.Err() == nil {
			<-look.C
			s.freed.Add(1)
			continue
		}
		if g == nil || idle == maxIdleMoves {
			return false
		}
		err := s.compactSegment(ctx, g, 0)
		if err != nil && !errors.Is(err, ErrCorrupt) {
			return false
		}
		idle++
		if now := s.fileBytes(); now < least {
			least, idle = now, 0
		}
	}
	return true
}

// fileBytes returns the total size of all segments.
func (s *DB) fileBytes() (n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.segments {
		n += int64(g.end)
	}
	return n
}

// bestToCompact returns the segment with the highest share of garbage. It returns nil if no segment
// is worth compacting, or if there is no room for a compaction.
func (s *DB) bestToCompact(ctx context.Context) *segment {
	worth := s.opt.SegmentSize / minDeadShare
	if s.retireActive(ctx, worth) != nil {
		return nil
	}
	dead := func(g *segment) int64 { return int64(g.end) - s.live[g.id] }
	s.mu.Lock()
	var todo []*segment
	for id, g := range s.segments {
		if g != s.active && !g.retired && !s.isKept(id) && dead(g) >= worth {
			todo = append(todo, g)
		}
	}
	slices.SortFunc(todo, func(a, b *segment) int { // sort by the share of live bytes
		return cmp.Compare(float64(s.live[a.id])/float64(a.end), float64(s.live[b.id])/float64(b.end))
	})
	s.mu.Unlock()
	for _, g := range todo {
		tombstoneBytes, err := s.neededTombstones(ctx, g)
		if errors.Is(err, ErrCorrupt) {
			continue
		}
		if err != nil {
			return nil
		}
		s.mu.Lock()
		enough := dead(g)-tombstoneBytes >= worth
		s.mu.Unlock()
		if enough && s.fits(g) {
			return g
		}
	}
	return nil
}

// fits reports whether the disk has room for a copy of all live data of a segment. Moving only a
// part of the data would release no space.
func (s *DB) fits(g *segment) bool {
	s.mu.Lock()
	live := s.live[g.id]
	s.mu.Unlock()
	spare, ok := s.diskReserve.available(reserveForStore)
	// Besides the live data, leave room for the index to grow by the size of one diskReserve file.
	return !ok || live == 0 || spare > live+s.diskReserve.fileSize
}

// compactSegments compacts each segment in which live data makes up less than the given percentage.
// rate limits the writes in bytes per second; 0 means no limit. If a segment is damaged, it
// compacts the others, and then returns ErrCorrupt.
func (s *DB) compactSegments(ctx context.Context, percent int64, rate int64) error {
	return s.compactUnless(ctx, percent, rate, func(*segment) bool { return false })
}

// compactUnless is like compactSegments, but leaves out the segments for which skip returns true.
func (s *DB) compactUnless(ctx context.Context, percent, rate int64, skip func(*segment) bool) error {
	select {
	case s.compacting <- struct{}{}:
		defer func() { <-s.compacting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if percent > compactBelow {
		if err := s.retireActive(ctx, s.opt.SegmentSize*(100-percent)/100+ignoredDead); err != nil {
			return err
		}
	}
	s.mu.Lock()
	var todo []*segment
	for id, g := range s.segments {
		if g != s.active && !g.retired && !s.isKept(id) && s.live[id]*100 < int64(g.end)*percent {
			todo = append(todo, g)
		}
	}
	// Compact the emptiest segments first, because on a full disk, that makes room for compacting
	// the other segments.
	slices.SortFunc(todo, func(a, b *segment) int { return cmp.Compare(s.live[a.id], s.live[b.id]) })
	s.mu.Unlock()
	var damage error
	for _, g := range todo {
		if skip(g) {
			continue
		}
		err := s.compactIfBelow(ctx, g, percent, rate)
		if errors.Is(err, ErrCorrupt) {
			damage = cmp.Or(damage, err)
		} else if err != nil {
			return err
		}
	}
	return damage
}

// compactIfBelow compacts a segment if its live data and needed tombstones make up less than the
// given percentage.
func (s *DB) compactIfBelow(ctx context.Context, g *segment, percent, rate int64) error {
	tombstoneBytes, err := s.neededTombstones(ctx, g)
	if err != nil {
		return err
	}
	s.mu.Lock()
	worth := (s.live[g.id]+tombstoneBytes)*100 < int64(g.end)*percent
	s.mu.Unlock()
	if !worth {
		return nil
	}
	if !s.fits(g) {
		return errNoRoomToCompact
	}
	return s.compactSegment(ctx, g, rate)
}

// compactSegment moves the live data of a segment to the end of the log, and removes the segment's
// file. A concurrent change of a record takes precedence over the moved copy. After a crash, the
// log may contain two copies of the data; the index refers to only one of them.
func (s *DB) compactSegment(ctx context.Context, g *segment, rate int64) error {
	if err := s.flush(ctx); err != nil { // flush first, because the live-byte counters cover only durable changes
		return err
	}
	s.mu.Lock()
	g.refs++
	s.mu.Unlock()
	begin, moved := time.Now(), int64(0)
	err := s.eachHeader(g, func(f *frame) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		needed := false
		// Check whether the tombstone is still needed. The check may be slow, so it runs without
		// the key's lock.
		if f.kind == kindDelete {
			var err error
			if needed, err = s.mayBeOlder(ctx, g.id, &f.key); err != nil {
				return err
			}
		}
		n, err := s.move(ctx, g, f, needed)
		moved += n
		if errors.Is(err, ErrCorrupt) {
			s.opt.OnCorrupt(f.key)
		}
		if rate > 0 && err == nil {
			ahead := time.Duration(float64(moved)/float64(rate)*float64(time.Second)) - time.Since(begin)
			if ahead > 0 {
				_ = sleep.For(ctx, ahead)
			}
		}
		return err
	})
	if err == nil {
		// Removing the segment will leave a gap in the sequence numbers. A rebuild of the index
		// would take that gap for a crash, and drop all later frames, unless one of them confirms
		// that the log was durable past the gap. Append a marker as that confirmation.
		_, err = s.append(ctx, nil, &frame{kind: kindVoid, version: markVersion, reserve: reserveForStore}, nil)
	}
	s.copied.Add(moved)
	s.mu.Lock()
	g.refs--
	s.mu.Unlock()
	if errors.Is(err, ErrCorrupt) {
		s.keep(g)
	}
	if err != nil {
		return err
	}
	if err := s.flush(ctx); err != nil {
		return err
	}
	// Flush the index before the file is removed, so that the index on disk no longer refers to the
	// file.
	if err := s.index.flush(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	dead := s.live[g.id] <= 0
	s.mu.Unlock()
	if !dead { // the remaining live data is damaged and could not be moved
		s.keep(g)
		return nil
	}
	if err := s.retire(g); err != nil {
		return err
	}
	s.forgetSegment(g.id)
	s.freed.Add(1)
	return nil
}

// flush waits until all changes so far are durable and in the index.
func (s *DB) flush(ctx context.Context) error {
	s.mu.Lock()
	last := s.newest
	s.mu.Unlock()
	if last == nil {
		return s.failure()
	}
	defer s.requestSync()()
	select {
	case <-last.done:
		return s.failure()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// move copies the live data of one record from segment g to the end of the log, and returns the
// number of bytes copied. The key of the frame f identifies the record. If f is a tombstone, move
// copies it only if the argument "needed" is true.
func (s *DB) move(ctx context.Context, g *segment, f *frame, needed bool) (moved int64, err error) {
	if f.kind == kindVoid {
		return 0, nil
	}
	lock := s.lockOf(&f.key)
	lock.Lock()
	defer lock.Unlock()
	cur, _, err := s.current(f.key)
	if err != nil {
		return 0, err
	}
	if cur == nil {
		if f.kind != kindDelete || !needed {
			return 0, nil
		}
		// Copy the tombstone, because a rebuild of the index would otherwise bring the record back
		// from an older segment.
		d := frame{key: f.key, kind: kindDelete, version: f.version, reserve: reserveForStore}
		_, err := s.append(ctx, nil, &d, nil)
		return headerSize, err
	}
	if !cur.needs(g.id) {
		return 0, nil
	}
	snap, ok := s.snapshot(f.key, cur)
	if !ok {
		return 0, nil
	}
	defer snap.Close()
	if cur.info.Size == 0 {
		c := frame{key: f.key, kind: kindCopy, reserve: reserveForStore, version: cur.version, info: cur.info}
		_, err = s.append(ctx, cur, &c, nil)
		return 0, err
	}
	parts := cur.runsIn(g.id)
	// parts is empty if the record has no data in this segment, and needs the segment only for a
	// rebuild of the index (see record.base). No data is moved then. The map frame below describes
	// the whole record, so a rebuild no longer needs the segment.
	stays := len(parts) == 0
	for i := 0; i < len(parts); i++ {
		p := parts[i]
		piece := make([]byte, min(copyPiece, p.to-p.from))
		if err := snap.ReadAt(piece, int64(p.from)); err != nil {
			// The unreadable data may be in another segment, because runsIn adds small neighboring
			// extents to the range. Retry with only the extents that are in this segment.
			if alone := snap.rec.partsIn(g.id, p); len(alone) > 0 && alone[0] != p {
				parts = append(parts, alone...)
				continue
			}
			return moved, err
		}
		c := frame{key: f.key, kind: kindCopy, reserve: reserveForStore, version: cur.version, offset: p.from, dataLen: uint64(len(piece)), info: cur.info}
		commit, err := s.append(ctx, cur, &c, [][]byte{piece})
		if err != nil {
			return moved, err
		}
		cur = commit.record
		moved += int64(len(piece))
		p.from += uint64(len(piece))
		if p.from < p.to {
			parts = append(parts, p)
		}
	}
	if stays || !cur.isOnePiece() {
		places := cur.encode()
		m := frame{key: f.key, kind: kindMap, reserve: reserveForStore, version: cur.version, dataLen: uint64(len(places)), info: cur.info, parts: cur}
		_, err = s.append(ctx, cur, &m, [][]byte{places})
		moved += int64(len(places))
	}
	return moved, err
}
