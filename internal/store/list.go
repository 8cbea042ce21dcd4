package store

import (
	"context"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// List is a sorted set of names, each with a small value. A List returned by Records is an
// immutable snapshot. A nil List is empty.
type List struct {
	name     string
	names    entryMap // newest entry for each name, which is a tombstone if the name was removed
	present  int      // number of names in the list, not counting removed names
	bytes    int      // total length of all names and values
	checksum uint64   // the sum of the hashes of the present entries
	fence    format.Timestamp
	newest   format.Timestamp // newest timestamp of all entries
	named    bool             // the log has a format.ListName entry
	damaged  bool
	version  ListVersion
	recent   []string // the names of the latest changes, oldest first
}

// NewList returns an empty list, to which entries can be added.
func NewList(name string) *List {
	return &List{name: name, names: newEntryMap(), version: ListVersion{load: listLoads.Add(1)}}
}

// Add implements State.
func (l *List) Add(part []byte) (used int, last []byte, damaged bool) {
	used, damaged = format.EachListEntry(part, func(e format.ListEntry, frame []byte) {
		l.apply(e)
		last = frame
	})
	return used, last, damaged
}

func (l *List) apply(e format.ListEntry) {
	if e.Type == format.ListName {
		l.named = l.named || e.Name == l.name
		return
	}
	l.newest = max(l.newest, e.Timestamp)
	if e.Type == format.ListFence {
		l.fence = max(l.fence, e.Timestamp)
		return
	}
	old, known := l.names.Get(e.Name)
	if known {
		if !e.Wins(&old) {
			return
		}
		l.bytes -= len(old.Name) + len(old.Value)
		if !old.Dropped() {
			l.present--
			l.checksum -= HashEntry(&old)
		}
	}
	l.names.Set(e)
	l.noteChange(e.Name)
	l.bytes += len(e.Name) + len(e.Value)
	if !e.Dropped() {
		l.present++
		l.checksum += HashEntry(&e)
	}
}

var entrySeed = maphash.MakeSeed()

// HashEntry returns a hash of an entry. It is comparable only within one process.
func HashEntry(e *format.ListEntry) uint64 {
	name, value := maphash.String(entrySeed, e.Name), maphash.Bytes(entrySeed, e.Value)
	return maphash.Comparable(entrySeed, [...]uint64{uint64(e.Type), uint64(e.Timestamp), e.Size, name, value})
}

// Checksum returns a hash of the entries that All yields, in constant time. It is comparable only
// within one process.
func (l *List) Checksum() uint64 {
	if l == nil {
		return 0
	}
	return l.checksum
}

// Newest implements State.
func (l *List) Newest() format.Timestamp { return l.newest }

// Size implements State.
func (l *List) Size() (names, bytes int) { return l.names.Len(), l.bytes }

// Lacks implements State.
func (l *List) Lacks(other *List) (b []byte) {
	if !l.named {
		b = (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: l.name}).Append(b)
	}
	if l.fence < other.fence {
		b = (&format.ListEntry{Type: format.ListFence, Timestamp: other.fence}).Append(b)
	}
	for want := range other.WithTombstones() {
		if have, ok := l.names.Get(want.Name); !ok && !want.Dropped() || ok && want.Wins(&have) {
			b = want.Append(b)
		}
	}
	return b
}

// Compacted implements State.
func (l *List) Compacted(log []byte, canDrop func(name string, gone format.Timestamp) bool) []byte {
	return format.CompactedList(log, canDrop)
}

// Get returns the newest entry for a name, which may be a tombstone.
func (l *List) Get(name string) (format.ListEntry, bool) {
	if l == nil {
		return format.ListEntry{}, false
	}
	return l.names.Get(name)
}

// Has reports whether a name was added to the list and has not been removed since.
func (l *List) Has(name string) bool {
	e, ok := l.Get(name)
	return ok && !e.Dropped()
}

// Len returns the number of names in the list, not counting removed names.
func (l *List) Len() int {
	if l == nil {
		return 0
	}
	return l.present
}

// Empty reports whether the list has no names, no tombstones, and no marker entry of the type
// format.ListFence. A damaged list is never empty.
func (l *List) Empty() bool { return l == nil || (l.names.Len() == 0 && l.fence == 0 && !l.damaged) }

// Fence returns the timestamp of the newest fence, or 0 if there is none. A fence is a marker entry
// whose meaning depends on the list; see format.ListFence.
func (l *List) Fence() format.Timestamp {
	if l == nil {
		return 0
	}
	return l.fence
}

// Damaged reports whether too few replicas are intact, so that entries may be missing.
func (l *List) Damaged() bool { return l != nil && l.damaged }

// Page returns up to n entries whose names sort after the given name, in byte order. If the filter
// "keep" is not nil, Page skips the entries for which the filter returns false. The second result
// reports whether further entries follow.
func (l *List) Page(after string, n int, keep func(format.ListEntry) bool) (page []format.ListEntry, more bool) {
	if l == nil {
		return nil, false
	}
	l.names.Ascend(after, func(e format.ListEntry) bool {
		if e.Name == after || e.Dropped() || keep != nil && !keep(e) {
			return true
		}
		more = len(page) >= n
		if !more {
			page = append(page, e)
		}
		return !more
	})
	return page, more
}

// All yields the entries of the list, sorted bytewise by name. It skips removed names.
func (l *List) All() iter.Seq[format.ListEntry] {
	return func(yield func(format.ListEntry) bool) {
		if l == nil {
			return
		}
		l.names.Ascend("", func(e format.ListEntry) bool { return e.Dropped() || yield(e) })
	}
}

// WithTombstones is like All, but includes the tombstones of removed names.
func (l *List) WithTombstones() iter.Seq[format.ListEntry] {
	return func(yield func(format.ListEntry) bool) {
		if l != nil {
			l.names.Ascend("", yield)
		}
	}
}

// Names is like Page without a filter, but returns only the names.
func (l *List) Names(after string, n int) (page []string, more bool) {
	if l == nil {
		return nil, false
	}
	page = make([]string, 0, min(n, l.present))
	l.names.Ascend(after, func(e format.ListEntry) bool {
		if e.Name == after || e.Dropped() {
			return true
		}
		more = len(page) >= n
		if !more {
			page = append(page, e.Name)
		}
		return !more
	})
	return page, more
}

// ByAge yields the entry of every name, newest first. It includes the tombstones of removed names.
func (l *List) ByAge() iter.Seq[format.ListEntry] {
	return func(yield func(format.ListEntry) bool) {
		if l == nil {
			return
		}
		entries := slices.AppendSeq(make([]format.ListEntry, 0, l.names.Len()), l.WithTombstones())
		slices.SortFunc(entries, func(a, b format.ListEntry) int {
			switch {
			case a.Timestamp > b.Timestamp:
				return -1
			case a.Timestamp < b.Timestamp:
				return 1
			}
			return 0
		})
		for _, e := range entries {
			if !yield(e) {
				return
			}
		}
	}
}

// Entries holds entries to append to one list. The write takes the timestamp of the first entry, so
// that entry must be at least as new as all others.
type Entries struct {
	List    string
	Entries []format.ListEntry
}

// Append adds entries to a list in a majority of the groups. The write takes the timestamp of the
// first entry, so that entry must be at least as new as all others.
//
// If the caller has read the list, and an entry would lose to a different one from the future,
// Append fails with quorum.ErrClock.
func (s *Records) Append(ctx context.Context, name string, entries ...format.ListEntry) error {
	return s.AppendAll(ctx, Entries{name, entries})
}

// AppendAll appends to several lists, with one batch for each group. If it fails, some of the
// appends may have taken effect.
func (s *Records) AppendAll(ctx context.Context, appends ...Entries) error {
	return s.WriteAll(ctx, nil, appends...)
}

// WriteAll writes several records and appends to several lists in one batch. Callers must not rely
// on the batch being atomic or ordered, although a cluster commits it as one Raft entry. Use
// WriteSteps if the order matters.
func (s *Records) WriteAll(ctx context.Context, records []*format.Record, appends ...Entries) error {
	return s.writeBatch(ctx, Step{Records: records, Appends: appends})
}

// appendTo returns the kv.Write that appends the given entries to the list j.
func appendTo(j *Journal, entries []format.ListEntry) (*kv.Write, error) {
	ts := entries[0].Timestamp
	var named bool
	// Scrub may have discarded a damaged list since it was read.
	View(j, func(l *List) { named = l.named && !slices.ContainsFunc(j.copies, logCopy.isDamaged) })
	var b []byte
	if !named || len(j.copies) > 1 && !j.isEverywhere(1) {
		// Every replica of the log must contain the list's own name, and some group may not have a
		// replica yet. So begin with an entry that holds that name.
		b = (&format.ListEntry{Type: format.ListName, Timestamp: ts, Name: j.key}).Append(b)
	}
	for i := range entries {
		if err := checkListName(entries[i].Name); err != nil {
			return nil, err
		}
		b = entries[i].Append(b)
	}
	return &kv.Write{Data: [][]byte{b}, Timestamp: ts, Flags: format.FlagsList, Append: true}, nil
}

// markUnnamed makes the next append to a list begin with the list's name, even if the cache has
// seen that name in a replica that was lost since.
func (s *Records) markUnnamed(list string) {
	if j := s.lists.peek(list); j != nil {
		View(j, func(l *List) { l.named = false })
	}
}

// MaxListName bounds a name in a list, in bytes.
const MaxListName = 2048

func checkListName(name string) error {
	if len(name) > MaxListName {
		return fmt.Errorf("the name has %d bytes, but the limit is %d", len(name), MaxListName)
	}
	return nil
}

// List reads a list from a majority of the groups, fetching only the entries that are not cached.
// It advances the clock past the timestamps of all entries.
//
// A damaged list fails with ErrListDamaged, unless package schema or a Gaps tolerates it.
func (s *Records) List(ctx context.Context, name string) (*List, error) {
	list, err := s.SalvageList(ctx, name)
	if err != nil {
		return list, err
	}
	if !list.damaged {
		return list, nil
	}
	return s.tolerate(ctx, list)
}

// SalvageList is like List, but returns the readable entries of any damaged list. The caller must
// check List.Damaged before it relies on the presence or absence of a name.
func (s *Records) SalvageList(ctx context.Context, name string) (*List, error) {
	var list *List
	err := s.lists.Get(name).inspect(ctx, func(j *Journal) { list = s.snapshot(j) })
	if err != nil {
		return nil, pathError("list", name, err)
	}
	return list, nil
}

// ListEverywhere reads a list from all groups, bypassing the cache. It fails if any group is
// unreachable or has a corrupted replica.
func (s *Records) ListEverywhere(ctx context.Context, name string) (*List, error) {
	j := s.lists.uncached(name)
	if err := j.fetch(ctx, len(s.groups.IDs)); err != nil {
		return nil, pathError("list", name, err)
	}
	list := s.snapshot(j)
	if list.damaged {
		return nil, listDamaged(name)
	}
	if j.hasDamagedReplica() {
		return nil, pathError("list", name, kv.ErrCorrupt)
	}
	return list, nil
}

// snapshot returns an immutable copy of the current state of j.
func (s *Records) snapshot(j *Journal) *List {
	j.mu.Lock()
	l := *j.state.(*List)
	l.names = l.names.snapshot()
	l.damaged = j.damaged
	j.mu.Unlock()
	if l.damaged {
		s.Suspect(DamagedList, l.name)
	}
	if l.newest > 0 {
		s.observeList(&l)
	}
	return &l
}

// Known returns the newest cached entry for a name in a list, without I/O. The entry may be stale
// or not durable yet, and the list may have been evicted from the cache, so use Known only to avoid
// needless writes.
//
// Known is cheaper than Records.List, whose copy-on-write snapshot forces the next refresh to copy
// parts of the list's B-tree.
func (s *Records) Known(list, name string) (e format.ListEntry, known bool) {
	if j := s.lists.peek(list); j != nil {
		View(j, func(l *List) { e, known = l.names.Get(name) })
	}
	return e, known
}
