package engine

import (
	"slices"
	"time"
)

// keptSegment is a segment that compaction could not empty because of damage.
type keptSegment struct {
	live  int64 // its live bytes at that time
	since time.Time
}

// keptRetry is when compaction tries an unchanged keptSegment again, which may be readable by then.
const keptRetry = 24 * time.Hour

// keep makes compaction skip a damaged segment.
func (s *DB) keep(g *segment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept[g.id] = keptSegment{s.live[g.id], time.Now()}
}

// isKept reports whether compaction must skip a segment. Any change of its live bytes may mean that
// the damaged record was replaced. DB.mu must be held.
func (s *DB) isKept(id uint64) bool {
	k, ok := s.kept[id]
	return ok && k.live == s.live[id] && time.Since(k.since) < keptRetry
}

// DamagedFiles returns the sorted paths of the segments that compaction has had to keep because of
// damage, and that of a damaged index whose rebuild has failed.
func (s *DB) DamagedFiles() (paths []string) {
	if s.opt.keepsIndex && s.index.damaged.Load() {
		paths = append(paths, s.opt.FS.PathJoin(s.dir, indexDir))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.kept {
		paths = append(paths, s.segments[id].path)
	}
	slices.Sort(paths)
	return paths
}
