package engine

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// lockFile is the name of the file that a process locks while it is using the store.
const lockFile = "LOCK"

// recover opens the files and updates the index from the segments.
func (s *DB) recover() error {
	if err := makeDir(s.opt.FS, s.dir); err != nil {
		return err
	}
	s.diskReserve = newDiskReserve(s.opt.FS, s.dir, s.opt.MinFree, s.opt.Logger)
	err := s.diskReserve.use(func() (err error) {
		s.lock, err = s.opt.FS.Lock(filepath.Join(s.dir, lockFile))
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot lock the store, perhaps because another process uses it: %w", err)
	}
	if err := s.openSegments(); err != nil {
		return err
	}
	ids := s.segmentIDs()
	unread, err := s.openAndReplay(ids, nil)
	for errors.Is(err, errIndex) && (!s.building || s.resumed) {
		_ = s.index.close()
		s.index = nil
		if s.building {
			if err := s.opt.FS.RemoveAll(filepath.Join(s.dir, indexNewDir)); err != nil {
				return err
			}
		}
		unread, err = s.openAndReplay(ids, err)
	}
	if err != nil {
		return err
	}
	s.durable = s.seq
	if n := len(ids); n > 0 && !unread {
		// Continue appending to the newest segment, unless that segment was truncated or a later
		// segment is missing. The index may still refer to the missing part of a truncated segment,
		// so new frames must not go there.
		if g := s.segments[ids[n-1]]; g.fullSize == 0 && g.id+1 == s.nextID() {
			s.active = g
		}
	}
	s.recordHoles()
	if err := s.recordLosses(); err != nil {
		s.opt.Logger.Warn("cannot record the loss of data, so the next start may not report it", "directory", s.dir, "error", err)
	}
	if s.active == nil && s.nextID() > 1 {
		if err := s.startAfterLoss(); err != nil {
			return err
		}
	}
	if err := s.finishIndex(); err != nil {
		return err
	}
	s.countLostRecords()
	if err := s.writeList(); err != nil {
		s.opt.Logger.Warn("cannot write the list of segments: a loss of segments may go unnoticed", "directory", s.dir, "error", err)
	}
	return nil
}

// openAndReplay opens the index and replays the log from the position that the index has recorded.
// It returns true if the replay had to skip unreadable parts of the log.
//
// A non-nil rebuildReason forces a rebuild of the index. It is the error with which an earlier
// attempt found the index corrupted.
func (s *DB) openAndReplay(ids []uint64, rebuildReason error) (unread bool, err error) {
	from, err := s.startIndex(ids, rebuildReason)
	if err != nil {
		return false, err
	}
	s.seq = from.seq
	s.skipUnreadable = s.opt.AcceptLoss
	defer func() { s.skipUnreadable = false }()
	return s.replay(ids, from)
}

// startAfterLoss is called if the end of the log was lost. It starts a new segment, so that the log
// has an intact end again when the store is next opened.
func (s *DB) startAfterLoss() error {
	var g *segment
	err := s.diskReserve.use(func() (err error) {
		g, err = s.newSegment(s.nextID())
		return err
	})
	if isNoSpace(err) {
		return nil // the disk is full; the first change will try again to create the segment
	}
	if err != nil {
		return err
	}
	s.segments[g.id], s.active = g, g
	b := s.index.begin()
	b.records = s.records
	return b.commit(position{g.id, 0, s.seq})
}

func (s *DB) segmentIDs() []uint64 {
	ids := make([]uint64, 0, len(s.segments))
	for id := range s.segments {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// nextID returns the number of the next segment. Numbers are never reused, not even the numbers of
// lost segments. DB.mu must be held, except during Open.
func (s *DB) nextID() uint64 {
	next := s.lastID + 1
	for id := range s.segments {
		next = max(next, id+1)
	}
	for id := range s.missing {
		next = max(next, id+1)
	}
	for id := range s.live {
		next = max(next, id+1)
	}
	return next
}

// openSegments opens all existing segments.
func (s *DB) openSegments() error {
	names, err := s.opt.FS.List(s.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		id, salt, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		g, err := s.openSegment(id, salt)
		if err != nil {
			if s.opt.AcceptLoss {
				s.opt.Logger.Error("cannot open a segment; its records count as lost", "file", name, "error", err)
				continue
			}
			return err
		}
		if err := s.addSegment(g); err != nil {
			return err
		}
	}
	return nil
}

// addSegment registers an existing segment file. If two files have the same segment number, it
// removes the empty one, and fails if neither is empty.
//
// A failed creation of a segment can leave such a duplicate. The empty file is removed and the next
// attempt uses the same number, but a power failure can undo the removal.
func (s *DB) addSegment(g *segment) error {
	other := s.segments[g.id]
	if other == nil {
		s.segments[g.id] = g
		return nil
	}
	empty := g
	if other.end == 0 {
		empty, s.segments[g.id] = other, g
	}
	err := empty.file.Close()
	if empty.end > 0 {
		return errors.Join(fmt.Errorf("%s and %s have the same segment number: remove the file that does not belong to this store", other.path, g.path), err)
	}
	return errors.Join(err, s.opt.FS.Remove(empty.path))
}

// MakeDir durably creates a directory and its parents.
func MakeDir(dir string) error { return makeDir(systemFS(), dir) }

func makeDir(fs vfs.FS, dir string) error {
	missing := []string{}
	at := dir
	for {
		if _, err := fs.Stat(at); err == nil {
			break
		}
		up := fs.PathDir(at)
		missing = append(missing, up)
		if up == at {
			break
		}
		at = up
	}
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, up := range missing {
		if err := syncDir(fs, up); err != nil {
			return err
		}
	}
	return nil
}

// startIndex opens the index, or starts a rebuild if it is unusable, and returns the position to
// replay from. If data is missing and the index cannot tell which records are affected, startIndex
// returns an error. If the index knows all affected records, the store starts, and reads of these
// records fail.
func (s *DB) startIndex(ids []uint64, indexErr error) (from position, err error) {
	if err := s.finishReplacement(); err != nil {
		return from, err
	}
	hadIndex := s.exists(indexDir)
	if indexErr == nil {
		indexErr = s.openExistingIndex(&from)
	}
	indexUsable := indexErr == nil
	list, err := s.readList()
	if err != nil {
		s.opt.Logger.Warn("the list of segments is damaged; recreating it", "directory", s.dir, "error", err)
	}
	losses := s.findLosses(list, from, indexUsable)
	lacksInventory := !indexUsable && list == nil
	wasUsed := lacksInventory && (hadIndex || s.diskReserve.exists() || s.opt.Used)
	lostEverything := len(ids) == 0 && (wasUsed || len(losses) > 0)
	if err := s.checkLosses(losses, lostEverything); err != nil {
		return from, err
	}
	if indexUsable {
		if s.exists(indexNewDir) { // remove the leftover directory of an obsolete rebuild
			return from, s.opt.FS.RemoveAll(filepath.Join(s.dir, indexNewDir))
		}
		return from, nil
	}
	if hadIndex || len(ids) > 0 {
		s.opt.Logger.Warn("the index is unusable; rebuilding it from the segments", "directory", s.dir, "segments", len(ids), "reason", indexErr)
	}
	// The rebuilt index will not refer to the missing segments, so forget them. Only make sure that
	// their numbers are not reused.
	for id := range s.missing {
		s.lastID = max(s.lastID, id)
	}
	clear(s.missing)
	// An earlier Open may have recorded these losses, but their records become unknown only now.
	for _, name := range s.incomplete {
		s.incomplete = append(s.incomplete, name+"@rebuild")
		s.holes = append(s.holes, name+"@rebuild")
	}
	return s.startRebuild()
}

func (s *DB) exists(name string) bool {
	_, err := s.opt.FS.Stat(filepath.Join(s.dir, name))
	return err == nil
}

// loss is a missing or truncated segment.
type loss struct {
	what  string
	known bool // the index knows which records the segment contained
}

// findLosses finds missing and truncated segments by comparing the segment files with listFile and
// with the index.
func (s *DB) findLosses(list map[uint64]listEntry, from position, indexUsable bool) (out []loss) {
	known := func(id uint64) bool { return indexUsable && id < from.segment }
	if indexUsable {
		// Also look for missing segments among those that the index refers to, because the list of
		// segments may be outdated or lost.
		for id, n := range s.live {
			if _, ok := list[id]; !ok && n > 0 && s.segments[id] == nil {
				s.missing[id] = listEntry{id: id}
			}
		}
		if from.segment > 0 && s.segments[from.segment] == nil {
			s.missing[from.segment] = listEntry{id: from.segment}
		}
	}
	for id, l := range list {
		// A listed segment without a file counts as missing. The exception is a segment that has no
		// live data according to the index: compaction has removed it, and a crash has left it in
		// the list.
		if s.segments[id] == nil && (!known(id) || s.live[id] > 0) {
			s.missing[id] = l
		}
	}
	for id, l := range s.missing {
		name := l.name()
		if l.salt == 0 {
			name = fmt.Sprintf("%08d-*%s", id, segmentSuffix)
		}
		out = append(out, loss{name + " is missing", known(id)})
		s.incomplete = append(s.incomplete, name)
	}
	// A backup that is unpacked over the store truncates a segment, and also brings back the list
	// that matches the shorter file. If the list is outdated, only the index knows the lengths.
	var indexed map[uint64]uint64
	_, isListed := list[from.segment]
	isListOutdated := indexUsable && !isListed
	if isListOutdated {
		indexed, _ = s.indexedSizes() // The index reports its own damage.
	}
	for id, g := range s.segments {
		want := max(list[id].size, indexed[id])
		g.synced = min(want, g.end)
		// A segment that the index covers is durable. Its listed length is still preferable,
		// because the file may end with a torn write, which a rebuild would then take for a loss.
		if isListOutdated && id < from.segment {
			g.synced = g.end
		}
		if indexUsable && id == from.segment {
			want = max(want, from.offset)
		}
		if n := s.live[id]; indexUsable && id < from.segment && n > 0 {
			want = max(want, uint64(n))
		}
		if g.end < want {
			g.fullSize = want
			s.incomplete = append(s.incomplete, filepath.Base(g.path))
			out = append(out, loss{fmt.Sprintf("%s has %d of %d bytes", filepath.Base(g.path), g.end, want), known(id)})
		}
	}
	slices.SortFunc(out, func(a, b loss) int { return strings.Compare(a.what, b.what) })
	return out
}

// ErrLoss is returned by Open if data is missing.
var ErrLoss = errors.New("not started because data is missing")

// checkLosses decides whether the store may start despite missing or truncated segments. It returns
// ErrLoss if it is unknown which records are affected, unless Options.AcceptLoss is set. In all
// other cases, it only logs the losses.
//
// lostEverything means that a used store has no segments left. Its lost records count as unknown.
func (s *DB) checkLosses(losses []loss, lostEverything bool) error {
	unknown := lostEverything
	var what []string
	for _, l := range losses {
		what = append(what, l.what)
		unknown = unknown || !l.known
	}
	if len(what) == 0 && unknown {
		what = append(what, "there are no segments, although the store was in use")
	}
	text := strings.Join(what[:min(len(what), 10)], "; ")
	if n := len(what) - 10; n > 0 {
		text += fmt.Sprintf("; and %d more", n)
	}
	switch {
	case len(what) == 0:
		return nil
	case !unknown:
		s.opt.Logger.Error("segments are missing or truncated: their records are damaged until restored from another group, or until the files are back", "directory", s.dir, "lost", text)
		return nil
	case s.opt.AcceptLoss:
		s.holes = append(s.holes, what...)
		s.opt.Logger.Error("segments are missing or truncated: their records are lost, as accepted with --accept-loss", "directory", s.dir, "lost", text)
		return nil
	case s.opt.NoGaps: // do not suggest --accept-loss, because this replica can be restored from its peers
		return fmt.Errorf("%w: %s", ErrLoss, text)
	}
	return fmt.Errorf("%w: %s. Restore the files, or start once with --accept-loss to continue with the remaining data", ErrLoss, text)
}
