package images_test

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// mutant wraps a store so that a registry on it behaves as if its own code had a bug. This plants
// bugs for the model to find without changing production code.
type mutant struct {
	kv.Store
	model  *model
	faulty bool // replies may be lost

	mu   sync.Mutex
	held map[string][]heldWrite // by group
}

type heldWrite struct {
	key   string
	write kv.Write
}

func newMutant(m *model, s kv.Store) *mutant {
	return &mutant{Store: s, model: m, faulty: m.faulty(), held: make(map[string][]heldWrite)}
}

// hold delays a write until release is called.
func (m *mutant) hold(g uint32, key string, w kv.Write) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	at := strconv.Itoa(int(g))
	m.held[at] = append(m.held[at], heldWrite{key, w})
	return nil
}

// release sends the delayed writes of a group.
func (m *mutant) release(ctx context.Context, g uint32) error {
	m.mu.Lock()
	at := strconv.Itoa(int(g))
	list := m.held[at]
	delete(m.held, at)
	m.mu.Unlock()
	for _, h := range list {
		if err := m.Write(ctx, g, h.key, h.write); err != nil {
			return err
		}
	}
	return nil
}

// stored returns a group's copy of a record.
func (m *mutant) stored(ctx context.Context, g uint32, key string) *format.Record {
	v, err := m.Read(ctx, g, key, 0, kv.MaxRecord)
	if err != nil {
		return nil
	}
	rec, err := format.DecodeRecord(key, v.Data)
	if err != nil {
		return nil
	}
	return rec
}

// copies returns each group's value for a key, including unreachable groups.
func (m *mutant) copies(key string) map[uint32][]byte {
	found := make(map[uint32][]byte)
	m.model.sim.Locked(func() {
		for _, g := range m.model.sim.Groups {
			if v, ok := g.Values[key]; ok {
				found[g.ID] = v.Data
			}
		}
	})
	return found
}

// written decodes the record in a write. It returns nil if the write is not for a record whose name
// starts with the given prefix.
func written(prefix, key string, w kv.Write) *format.Record {
	if !strings.HasPrefix(key, prefix) || w.Append {
		return nil
	}
	rec, err := format.DecodeRecord(key, bytes.Join(w.Data, nil))
	if err != nil {
		return nil
	}
	return rec
}

// instead returns a copy of the write w that stores rec instead of the original record.
func instead(rec *format.Record, w kv.Write) kv.Write {
	w.Data, w.Timestamp = [][]byte{rec.Encode()}, rec.Timestamp
	return w
}

// entries decodes the entries of an append to a list.
func entries(w kv.Write) (list []format.ListEntry) {
	if w.Append {
		format.EachListEntry(bytes.Join(w.Data, nil), func(e format.ListEntry, _ []byte) { list = append(list, e) })
	}
	return list
}

// announces reports whether a write adds a back-reference within a repository.
func announces(key string, w kv.Write) bool {
	adds := slices.ContainsFunc(entries(w), func(e format.ListEntry) bool { return e.Type == format.ListAdd })
	return adds && strings.HasPrefix(key, "users:") && !strings.HasPrefix(key, "users:@")
}

type (
	usersLate       struct{ *mutant }
	readFirst       struct{ *mutant }
	tagFirst        struct{ *mutant }
	noPins          struct{ *mutant }
	newTombstones   struct{ *mutant }
	deletedFirst    struct{ *mutant }
	noRepetition    struct{ *mutant }
	oldRevival      struct{ *mutant }
	linksFirst      struct{ *mutant }
	noOwners        struct{ *mutant }
	oneGroupRead    struct{ *mutant }
	oneGroupWritten struct{ *mutant }
)

func (m usersLate) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if announces(key, w) {
		return m.hold(g, key, w)
	}
	err := m.Store.Write(ctx, g, key, w)
	if rec := written("manifest:", key, w); err == nil && db.Visible(rec) {
		return m.release(ctx, g)
	}
	return err
}

func (m readFirst) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if announces(key, w) {
		return m.hold(g, key, w)
	}
	if rec := written("manifest:", key, w); db.Visible(rec) {
		if err := m.release(ctx, g); err != nil {
			return err
		}
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m tagFirst) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("manifest:", key, w); db.Visible(rec) {
		m.mu.Lock()
		_, held := m.held[strconv.Itoa(int(g))]
		m.mu.Unlock()
		if !held { // the next write releases this one
			return m.hold(g, key, w)
		}
	}
	err := m.Store.Write(ctx, g, key, w)
	if rec := written("tag:", key, w); err == nil && db.Visible(rec) {
		return m.release(ctx, g)
	}
	return err
}

// Write plants a bug: pins are not stored.
func (m noPins) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if w.Append && strings.HasPrefix(key, "users:") && !strings.HasPrefix(key, "users:@") {
		var log []byte
		for _, e := range entries(w) {
			if e.Dropped() {
				e.Name = "ignored"
			}
			log = e.Append(log)
		}
		w.Data = [][]byte{log}
	}
	return m.Store.Write(ctx, g, key, w)
}

// Write plants a bug: when a manifest is deleted, the tombstones of its tags get new timestamps.
func (m newTombstones) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("tag:", key, w); rec != nil && rec.State == format.StateTombstone && rec.Timestamp%format.Stamps == db.StepDeleted {
		rec.Timestamp = rec.Mtime
		w = instead(rec, w)
	}
	return m.Store.Write(ctx, g, key, w)
}

// Write plants a bug: a manifest is deleted before its tags.
func (m deletedFirst) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("manifest:", key, w); rec != nil && rec.State == format.StateDeleting {
		rec.State, rec.Timestamp = format.StateDeleted, rec.Timestamp.Step(db.StepDeleted)
		w = instead(rec, w)
	}
	return m.Store.Write(ctx, g, key, w)
}

// Write plants a bug: a tag that already has the right value is not written again.
func (m noRepetition) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("tag:", key, w); db.Visible(rec) {
		if base := m.stored(ctx, g, key); db.Visible(base) && bytes.Equal(base.Inline, rec.Inline) {
			return nil
		}
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m oldRevival) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if rec := written("m", key, w); db.Visible(rec) { // a manifest or a link
		if base := m.stored(ctx, g, key); db.Revivable(base) {
			rec.Timestamp = base.Timestamp + 1
			w = instead(rec, w)
		}
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m linksFirst) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	if announces(key, w) {
		repository, _, _ := strings.Cut(strings.TrimPrefix(key, "users:"), "@")
		link := w
		link.Data = nil
		for _, e := range entries(w) {
			if _, tag, err := db.ParseBackref(e.Name); err == nil && tag != "" {
				add := format.Add(tag, e.Timestamp)
				link.Data = append(link.Data, add.Append(nil))
			}
		}
		if len(link.Data) > 0 {
			if err := m.Store.Write(ctx, g, db.TagsList(repository), link); err != nil {
				return err
			}
		}
	}
	return m.Store.Write(ctx, g, key, w)
}

func (m noOwners) Read(ctx context.Context, g uint32, key string, offset, size uint64) (kv.Value, error) {
	if strings.HasPrefix(key, "owner:") {
		return kv.Value{}, wire.ErrNotFound
	}
	return m.Store.Read(ctx, g, key, offset, size)
}

// Write drops some replies to upload parts. Referenced content then ends up in the trash, where
// only the list of its owners protects it from removal.
func (m noOwners) Write(ctx context.Context, g uint32, key string, w kv.Write) error {
	err := m.Store.Write(ctx, g, key, w)
	if rec := written("upload:", key, w); err == nil && m.faulty && rec != nil && rec.State == format.StateOpen && w.Timestamp/format.Stamps%2 == 0 {
		return context.DeadlineExceeded
	}
	return err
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

// The model must find every planted bug. The following bugs are not planted, because they are
// harmless or too rare in the model:
//
//   - Requests take no pins. TestModelOfIndexRaces plants this bug.
//   - A revival overwrites a deleted record. The record is read again before the trash is emptied.
//   - A removal ignores the current version. A push adds back-references before it reads, and
//     garbage collection reads them after it marks an object. TestRemovalOrRevival finds this bug.
//   - A repository leaves the catalog without a fence. A push would have to write its entry at
//     exactly that moment.
//   - A review treats a recently deleted object as removed, or drops its references early.
//     Condemned links stay for a grace period, after which nothing can be undeleted, and a
//     deletion schedules new reviews.
//   - The grace period starts when a minority has condemned an object. Pushing it again rewrites
//     the record: see TestLayerCondemnedByMinority.
//   - Ballots get read repair like records, or a list is compacted to the newest entry of all
//     groups. Both need a precisely timed write that reaches only one group, and no such seed was
//     found. TestRepairedBallotsDecideAnew and store.TestCompactionTrustsNoOtherGroup plant these
//     bugs.
//
// Each simulated group has one node, so the model never merges nodes.
// groups.TestConditionsWhileMisplaced and TestJoin show that a merge neither overwrites newer data
// nor removes anything immediately.
func TestModelFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	kvtest.UseOneThread(t)
	bugs := []struct {
		name  string
		first uint64 // a seed that once found the bug; the search starts there
		plant func(*mutant) kv.Store
	}{
		{"back-references are written after the record", 215, func(m *mutant) kv.Store { return usersLate{m} }},
		{"a dependency is read before its back-reference is written", 215, func(m *mutant) kv.Store { return readFirst{m} }},
		{"a tag is set before its manifest is there", 7, func(m *mutant) kv.Store { return tagFirst{m} }},
		{"a manifest's tags are deleted with new timestamps", 5117, func(m *mutant) kv.Store { return newTombstones{m} }},
		{"a manifest is deleted before its tags", 1231, func(m *mutant) kv.Store { return deletedFirst{m} }},
		{"a tag that has not changed is not written", 96, func(m *mutant) kv.Store { return noRepetition{m} }},
		{"a revival has an old timestamp", 1403, func(m *mutant) kv.Store { return oldRevival{m} }},
		{"names are listed before the checks", 108, func(m *mutant) kv.Store { return linksFirst{m} }},
		{"an upload's content is removed without asking the blob", 987, func(m *mutant) kv.Store { return noOwners{m} }},
		{"a recent back-reference is ignored", 10651, func(m *mutant) kv.Store { return oldUses{m} }},
		{"a link is written before its back-reference", 2073, func(m *mutant) kv.Store { return memberFirst{m} }},
		{"condemning has a timestamp of now", 1524, func(m *mutant) kv.Store { return freshCondemned{m} }},
		{"reviews are scheduled after the change", 1687, func(m *mutant) kv.Store { return notesLate{m} }},
		{"a review schedules no further reviews", 9, func(m *mutant) kv.Store { return noNewNotes{m} }},
		{"a review takes an unreachable group for an empty one", 4003, func(m *mutant) kv.Store { return unreachableIsEmpty{m} }},
		{"a review does not ask who has a blob", 91, func(m *mutant) kv.Store { return noMembers{m} }},
		{"content is discarded because another writer has added a back-reference", 71, func(m *mutant) kv.Store { return announcedIsIn{m} }},
		{"content is sent before the trash knows of it", 1018, func(m *mutant) kv.Store { return notSentYet{m} }},
		{"one group is read", 18, func(m *mutant) kv.Store { return oneGroupRead{m} }},
		{"one group is written", 5, func(m *mutant) kv.Store { return oneGroupWritten{m} }},
	}
	if testing.Short() {
		bugs = bugs[:3]
	}
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			kvtest.FindBug(t, kvtest.Seeds{First: bug.first, Runs: 5000}, simulation(anyRequests, bug.plant))
		})
	}
}
