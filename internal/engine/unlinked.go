package engine

import (
	"maps"
	"os"
	"slices"
)

// identify returns the identity of a file for os.SameFile. It returns nil if the operating system
// does not know the file, as with a file system in memory.
func identify(path string) os.FileInfo {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	return info
}

// Unlinked returns the sorted paths of the open segments whose files another program has removed,
// moved, or replaced. The store still reads and writes these segments, but the next Open will not
// find them.
func (s *DB) Unlinked() (paths []string) {
	s.mu.Lock()
	segments := slices.Collect(maps.Values(s.segments))
	s.mu.Unlock()
	segments = slices.DeleteFunc(segments, (*segment).isLinked)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range segments {
		// Compaction may have removed the file in the meantime. It retires the segment first.
		if !g.retired {
			paths = append(paths, g.path)
		}
	}
	slices.Sort(paths)
	return paths
}

// isLinked reports whether the segment's path still leads to its open file. It assumes so if it
// cannot tell, because a failing disk shows in reads and writes.
func (g *segment) isLinked() bool {
	if g.identity == nil {
		return true
	}
	now, err := os.Stat(g.path)
	if err != nil {
		return !isNotExist(err)
	}
	return os.SameFile(g.identity, now)
}

// requestReopening calls Options.OnDamage, unless closing the store would discard unlinked files.
func (s *DB) requestReopening() {
	if len(s.Unlinked()) > 0 {
		s.opt.Logger.Error("the index is damaged, and is not rebuilt because data files were removed", "directory", s.dir)
		return
	}
	s.opt.OnDamage()
}
