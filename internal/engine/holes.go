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

// HoleTime returns when an Open of a directory last found a new hole, or zero. Any process may have
// the directory open.
func HoleTime(dir string) time.Time {
	path := filepath.Join(dir, holesFile)
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	// The stored time is preferable, because a copy of the file has another modification time.
	text, _ := os.ReadFile(path)
	line, _, _ := strings.Cut(string(text), "\n")
	found, err := time.Parse(time.RFC3339Nano, line)
	if err != nil {
		return info.ModTime()
	}
	return found
}

// recordHoles adds s.holes to holesFile.
func (s *DB) recordHoles() error {
	if len(s.holes) == 0 {
		return nil
	}
	text, _ := s.readSmall(holesFile) // If it is unreadable, every hole counts as new.
	known := strings.Split(string(text), "\n")[1:]
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(known, s.holes))))
	if slices.Equal(all, known) {
		return nil
	}
	now := time.Now().UTC().Format(time.RFC3339Nano)
	return s.replaceSmall(holesFile, []byte(now+"\n"+strings.Join(all, "\n")))
}
