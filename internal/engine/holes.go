package engine

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A hole is a lost part of the log that the index does not cover. Unlike other losses, it makes no
// read fail: its records silently return to their earlier versions.

// holesFile has the time at which the last hole was found, followed by a line for each hole.
const holesFile = "holes"

// LastHole returns when an Open of this directory last found a new hole, or zero.
func (s *DB) LastHole() time.Time { return s.lastHole }

// HoleTime is like DB.LastHole, for a directory that any process may have open.
func HoleTime(dir string) time.Time {
	path := filepath.Join(dir, holesFile)
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	text, _ := os.ReadFile(path)
	found, _ := parseHoles(text, info)
	return found
}

// parseHoles uses the modification time only for a damaged file, because copying changes that time.
func parseHoles(text []byte, info os.FileInfo) (found time.Time, holes []string) {
	lines := strings.Split(string(text), "\n")
	found, err := time.Parse(time.RFC3339Nano, lines[0])
	if err != nil {
		return info.ModTime(), nil
	}
	return found, lines[1:]
}

// recordHoles adds s.holes to holesFile, and sets s.lastHole.
func (s *DB) recordHoles() {
	var known []string
	if info, err := s.opt.FS.Stat(filepath.Join(s.dir, holesFile)); err == nil {
		text, _ := s.readSmall(holesFile) // If it is unreadable, every hole counts as new.
		s.lastHole, known = parseHoles(text, info)
	}
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(known, s.holes))))
	if slices.Equal(all, known) {
		return
	}
	s.lastHole = time.Now().UTC()
	err := s.replaceSmall(holesFile, []byte(s.lastHole.Format(time.RFC3339Nano)+"\n"+strings.Join(all, "\n")))
	if err != nil && !s.opt.ReadOnly {
		// A saved index would keep the next Open from finding the holes.
		s.index.fsys.detach(s.fail(err))
	}
}
