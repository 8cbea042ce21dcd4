package driverfs

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// mutant wraps a Store so that a file system on it behaves as if its own code had a bug. This
// plants bugs for the model to find without changing production code.
type mutant struct {
	kv.Store
	tag format.Timestamp // the registry's timestamp tag

	mu    sync.Mutex
	newer format.Timestamp     // newer than any timestamp written so far
	held  map[string]heldLinks // by directory and group
}

type heldLinks struct {
	group uint32
	dir   string
	write kv.Write
}

func newMutant(m *model, s kv.Store) *mutant {
	return &mutant{Store: s, tag: format.Stamps * m.opened, held: make(map[string]heldLinks)}
}

// seen remembers the newest timestamp.
func (m *mutant) seen(ts format.Timestamp) format.Timestamp {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.newer = max(m.newer, ts+format.Tags)
	return m.newer
}

// fileWrite decodes the write of a file record.
func fileWrite(key string, w kv.Write) *format.Record {
	path, ok := strings.CutPrefix(key, "file:")
	if !ok {
		return nil
	}
	rec, err := format.DecodeRecord(path, bytes.Join(w.Data, nil))
	if err != nil {
		return nil
	}
	return rec
}

// rewrite changes the entries of an append to a directory's log.
func rewrite(key string, w kv.Write, f func(e *format.LogEntry)) kv.Write {
	if !strings.HasPrefix(key, "dir:") || !w.Append {
		return w
	}
	var b []byte
	format.EachEntry(bytes.Join(w.Data, nil), func(e format.LogEntry, _ []byte) {
		f(&e)
		b = e.Append(b)
	})
	w.Data = [][]byte{b}
	return w
}

type (
	recordBeforeLink struct{ *mutant }
	noFence          struct{ *mutant }
	noClear          struct{ *mutant }
	oneGroupRead     struct{ *mutant }
	oneGroupWritten  struct{ *mutant }
	moveDeletes      struct{ *mutant }
	freshUnlink      struct{ *mutant }
	noRepair         struct{ *mutant }
	noOwners         struct{ *mutant }
	noTombstones     struct{ *mutant }
	lastRequestWins  struct{ *mutant }
	freshUpdate      struct {
		*mutant
		uploads bool
	}
	blindCompaction struct{ *mutant }
)

func (m recordBeforeLink) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if strings.HasPrefix(key, "dir:") && w.Append {
		link := false
		format.EachEntry(bytes.Join(w.Data, nil), func(e format.LogEntry, _ []byte) {
			link = link || e.Type == format.EntryLink && e.Kind == format.KindFile
		})
		if link {
			m.mu.Lock()
			m.held[string(rune(g))+key] = heldLinks{g, key, w}
			m.mu.Unlock()
			return nil
		}
	}
	if err := m.Store.Write(ctx, g, key, w); err != nil {
		return err
	}
	rec := fileWrite(key, w)
	if rec == nil {
		return nil
	}
	dir := format.DirKey(rec.Name[:max(1, strings.LastIndexByte(rec.Name, '/'))])
	m.mu.Lock()
	h, ok := m.held[string(rune(g))+dir]
	delete(m.held, string(rune(g))+dir)
	m.mu.Unlock()
	if ok {
		return m.Store.Write(ctx, g, dir, h.write)
	}
	return nil
}

// without reads a directory's journal, and hides the entries of the given type from the result.
func (m *mutant) without(typ format.EntryType, ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	v, err := m.Read(ctx, g, key, offset, size)
	if err == nil && strings.HasPrefix(key, "dir:") {
		v.Data = slices.Clone(v.Data)
		format.EachEntry(v.Data, func(e format.LogEntry, frame []byte) {
			if e.Type == typ {
				e.Type = 0xff // Invalid bytes would instead be noticed as damage.
				copy(frame, e.Append(nil))
			}
		})
	}
	return v, err
}

func (m noFence) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	return m.without(format.EntryFence, ctx, g, key, offset, size)
}

func (m noClear) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	return m.without(format.EntryClear, ctx, g, key, offset, size)
}

func (m oneGroupRead) Read(ctx context.Context, _ uint32, key string, offset, size uint64) (v kv.Value, err error) {
	for _, g := range m.Groups() { // use the first group that has data
		if v, err = m.Store.Read(ctx, g, key, offset, size); err == nil || kv.IsNotFound(err) || kv.IsPastEnd(err) {
			break
		}
	}
	return v, err
}

func (m oneGroupWritten) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if g != m.Groups()[0] {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m moveDeletes) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := fileWrite(key, w); rec != nil && rec.State == format.StateTombstone {
		if v, err := m.Read(ctx, g, key, 0, 0); err == nil {
			if old, err := format.DecodeRecord(rec.Name, v.Data); err == nil {
				for _, e := range old.Content.Extents {
					for n := range e.Chunks() {
						_ = m.Remove(ctx, g, format.ChunkKey(e.ID, n))
					}
				}
			}
		}
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m freshUnlink) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	fresh := m.seen(w.Timestamp)
	return m.Store.Write(ctx, g, key, rewrite(key, w, func(e *format.LogEntry) {
		if e.Type == format.EntryUnlink {
			e.Timestamp = fresh
		}
	}))
}

func (m noRepair) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := fileWrite(key, w); rec != nil && rec.Timestamp%format.Stamps == 0 && rec.Timestamp%format.Tags != m.tag {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m noOwners) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	if strings.HasPrefix(key, "owner:") {
		return kv.Value{}, wire.ErrNotFound
	}
	return m.Store.Read(ctx, g, key, offset, size)
}

func (m noTombstones) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := fileWrite(key, w); rec != nil && rec.State == format.StateTombstone {
		if err := m.Remove(ctx, g, key); !kv.IsNotFound(err) {
			return err
		}
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m lastRequestWins) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	w.IfNotNewer = false
	return m.Store.Write(ctx, g, key, w)
}

// freshUpdate plants a bug: conditional writes get the current time as their timestamp. A
// conditional write that reached only a single group would then override a concurrent write.
func (m freshUpdate) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	rec := fileWrite(key, w)
	if conditional(rec) && rec.Mtime > rec.Timestamp && len(rec.Attrs) > 0 == m.uploads {
		rec.Timestamp = rec.Mtime
		w.Data, w.Timestamp = [][]byte{rec.Encode()}, rec.Timestamp
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m blindCompaction) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if strings.HasPrefix(key, "dir:") {
		w.IfSum = nil
	}
	return m.Store.Write(ctx, g, key, w)
}

// The model must find every planted bug.
func TestModelFindsPlantedBugs(t *testing.T) {
	bugs := []struct {
		name  string
		first uint64 // a seed that finds it; the next ones are tried if it no longer does
		plant func(*mutant) kv.Store
	}{
		{"the record is written before its link", 305, func(m *mutant) kv.Store { return recordBeforeLink{m} }},
		{"a deletion that begins is not seen", 8, func(m *mutant) kv.Store { return noFence{m} }},
		{"a deletion that ended is not seen", 39, func(m *mutant) kv.Store { return noClear{m} }},
		{"one group is read", 20, func(m *mutant) kv.Store { return oneGroupRead{m} }},
		{"one group is written before the acknowledgement", 5, func(m *mutant) kv.Store { return oneGroupWritten{m} }},
		{"a move deletes the content", 15, func(m *mutant) kv.Store { return moveDeletes{m} }},
		{"unlink takes a fresh timestamp", 233, func(m *mutant) kv.Store { return freshUnlink{m} }},
		{"a minority's version is not repaired forward", 177, func(m *mutant) kv.Store { return noRepair{m} }},
		{"the trash does not ask the owners", 1276, func(m *mutant) kv.Store { return noOwners{m} }},
		{"a deleted record is removed", 89, func(m *mutant) kv.Store { return noTombstones{m} }},
		{"the last request wins, not the newest version", 1712, func(m *mutant) kv.Store { return lastRequestWins{m} }},
		{"an upload goes on over its tombstone", 12457, func(m *mutant) kv.Store { return freshUpdate{m, true} }},
		{"a renewal that reached only a minority hides a write", 1868, func(m *mutant) kv.Store { return freshUpdate{m, false} }},
		{"a compaction drops concurrent appends", 9460, func(m *mutant) kv.Store { return blindCompaction{m} }},
	}
	if testing.Short() {
		bugs = bugs[1:5]
	}
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			kvtest.FindBug(t, kvtest.Seeds{First: bug.first, Runs: 5000}, simulation(bug.plant))
		})
	}
}
