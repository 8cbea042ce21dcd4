package engine

import (
	"path/filepath"
	"time"
)

// A hole is a lost part of the log that the index does not cover. Unlike other losses, it makes no
// read fail: its records silently return to their earlier versions.

// holesFile is a datedList of the holes.
const holesFile = "holes"

// LastHole returns when an Open of this directory last found a new hole, or zero.
func (s *DB) LastHole() time.Time { return s.lastHole }

// HoleTime is like DB.LastHole, for a directory that any process may have open.
func HoleTime(dir string) time.Time { return listTime(filepath.Join(dir, holesFile)) }

// recordHoles adds s.holes to holesFile, and sets s.lastHole.
func (s *DB) recordHoles() {
	holes := s.readDatedList(holesFile)
	isNew := holes.add(s.holes)
	s.lastHole = holes.time
	if !isNew {
		return
	}
	if err := s.replaceSmall(holesFile, holes.encode()); err != nil && !s.opt.ReadOnly {
		// A saved index would keep the next Open from finding the holes.
		s.index.fsys.detach(s.fail(err))
	}
}
