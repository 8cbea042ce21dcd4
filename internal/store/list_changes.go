package store

import (
	"slices"
	"sync/atomic"
)

// maxRecentChanges limits how many changes a List remembers.
const maxRecentChanges = 1024

// ListVersion identifies a state of a List within one process. The zero value matches no list.
type ListVersion struct {
	load    uint64 // differs each time that a log is read from the beginning
	changes uint64
}

var listLoads atomic.Uint64

// noteChange remembers the name of a changed entry. It never overwrites an element of l.recent,
// because snapshots share that array.
func (l *List) noteChange(name string) {
	l.version.changes++
	limit := min(l.names.Len()/2, maxRecentChanges) // With more, a caller may as well compare all.
	if limit == 0 {
		return
	}
	l.recent = append(l.recent, name)
	if len(l.recent) > limit {
		l.recent = l.recent[1:]
	}
}

// Version returns the argument for a later call of ChangedSince.
func (l *List) Version() ListVersion {
	if l == nil {
		return ListVersion{}
	}
	return l.version
}

// ChangedSince returns the sorted names whose entries differ from those of an earlier version. It
// returns false if it cannot tell, because the list was reloaded or has changed too much.
func (l *List) ChangedSince(earlier ListVersion) (names []string, known bool) {
	now := l.Version()
	if earlier.load == 0 || earlier.load != now.load || earlier.changes > now.changes {
		return nil, false
	}
	count := now.changes - earlier.changes
	if count > uint64(len(l.recent)) {
		return nil, false
	}
	names = slices.Clone(l.recent[len(l.recent)-int(count):])
	slices.Sort(names)
	return slices.Compact(names), true
}
