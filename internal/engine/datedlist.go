package engine

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
)

// datedList is the content of a small file: the time of its last addition, followed by one sorted
// entry on each line. Callers identify an addition by that time, so it must survive a copy of the
// directory.
type datedList struct {
	time    time.Time // zero if there is no file
	entries []string
	// lacksTime means that the file has entries, but that time is only its modification time.
	lacksTime bool
}

func parseDatedList(text []byte, modified time.Time) datedList {
	lines := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	if len(lines) == 0 {
		return datedList{time: modified}
	}
	stored, err := time.Parse(time.RFC3339Nano, lines[0])
	if err != nil {
		return datedList{time: modified, entries: lines, lacksTime: true}
	}
	return datedList{time: stored, entries: lines[1:]}
}

func (l *datedList) encode() []byte {
	return []byte(l.time.UTC().Format(time.RFC3339Nano) + "\n" + strings.Join(l.entries, "\n"))
}

// add adds entries, and reports whether any of them is new.
func (l *datedList) add(entries []string) bool {
	if !slices.ContainsFunc(entries, func(entry string) bool { return !slices.Contains(l.entries, entry) }) {
		return false
	}
	l.time = time.Now().UTC()
	l.entries = distinct.Sorted(l.entries, entries)
	return true
}

// readDatedList returns no entries if the file is unreadable, so that every entry counts as new.
func (s *DB) readDatedList(name string) datedList {
	info, err := s.opt.FS.Stat(filepath.Join(s.dir, name))
	if err != nil {
		return datedList{}
	}
	text, _ := s.readSmall(name)
	return parseDatedList(text, info.ModTime())
}

// listTime returns the time of a datedList in a directory that any process may have open.
func listTime(path string) time.Time {
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	text, _ := os.ReadFile(path)
	return parseDatedList(text, info.ModTime()).time
}
