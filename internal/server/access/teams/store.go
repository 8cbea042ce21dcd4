package teams

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// cacheLifetime is how long a change on another machine can go unnoticed.
const cacheLifetime = 5 * time.Second

var (
	// ErrExists means that the name of a new team is taken.
	ErrExists = errors.New("a team with this name already exists")
	// ErrNotMember means that a team has no member with the requested name.
	ErrNotMember = errors.New("the team has no such member")
)

// InvalidError explains why a name or a role is not acceptable.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// Store reads and changes teams. It is safe for concurrent use, and any number of Stores may share
// the same storage.
type Store struct {
	records  *store.Records
	withheld func(id string) bool
	cached   atomic.Pointer[reading]
	changed  atomic.Pointer[time.Time] // when this Store last wrote

	decoding sync.Mutex
	decoded  *forest
	ids      []string // sorted; of the entries that decoded was last given, including invalid ones
	live     liveIDs
}

// reading is the result of a successful read.
type reading struct {
	snapshot *Snapshot
	began    time.Time
}

// New returns a Store. It does no I/O.
func New(records *store.Records) *Store {
	s := &Store{records: records, withheld: func(string) bool { return false }, decoded: newForest()}
	s.cached.Store(new(reading))
	s.changed.Store(new(time.Time))
	return s
}

// Records returns the storage, for packages that keep other data of teams.
func (s *Store) Records() *store.Records { return s.records }

// Withhold makes the Store ignore each entry for which hasEnded reports that a newer copy of the
// registry has ended it. It must be called before the first read.
func (s *Store) Withhold(hasEnded func(id string) bool) { s.withheld = hasEnded }

// IsWithheld reports whether a newer copy of the registry has ended the team's setting with an ID.
func (s *Store) IsWithheld(id string) bool { return s.withheld(id) }

// Read returns the current teams. It costs two reads of cached lists, and fails if one is damaged.
func (s *Store) Read(ctx context.Context) (*Snapshot, error) {
	began := time.Now()
	snapshot, err := s.read(kv.ForCredentials(kv.AsOf(ctx, began)), s.records.List)
	if err != nil {
		return nil, fmt.Errorf("cannot read the teams: %w", err)
	}
	s.cached.Store(&reading{snapshot, began})
	return snapshot, nil
}

func (s *Store) read(ctx context.Context, readList revocable.ReadList) (*Snapshot, error) {
	view, err := revocable.Teams.Read(ctx, readList)
	if err != nil {
		return nil, err
	}
	s.decoding.Lock()
	defer s.decoding.Unlock()
	ids := s.live.update(view.Entries, view.Revoked)
	if slices.ContainsFunc(ids, s.withheld) { // This can change while the lists stay the same.
		ids = slices.DeleteFunc(slices.Clone(ids), s.withheld)
	}
	// Entries never change, so the same IDs mean the same teams.
	if slices.Equal(ids, s.ids) {
		return s.decoded.last, nil
	}
	s.decode(ids, view.Entries)
	return s.decoded.snapshot(), nil
}

// decode makes s.decoded hold the entries with the given sorted IDs. It decodes only the new ones.
func (s *Store) decode(ids []string, list *store.List) {
	known := s.ids
	for _, id := range ids {
		for ; len(known) > 0 && known[0] < id; known = known[1:] {
			s.decoded.remove(known[0])
		}
		if len(known) > 0 && known[0] == id {
			known = known[1:]
			continue
		}
		listed, _ := list.Get(id)
		var e entry
		if json.Unmarshal(listed.Value, &e) == nil && e.ID == id {
			s.decoded.add(e)
		}
	}
	for _, id := range known {
		s.decoded.remove(id)
	}
	s.ids = ids
}

// Recent is like Read, but may lack the changes that other Stores made in the last five seconds.
func (s *Store) Recent(ctx context.Context) (*Snapshot, error) {
	if last := s.cached.Load(); time.Since(last.began) < cacheLifetime && last.began.After(*s.changed.Load()) {
		return last.snapshot, nil
	}
	return s.Read(ctx)
}

func (s *Store) noteChange() { s.changed.Store(new(time.Now())) }

// add stores entries in one write.
func (s *Store) add(ctx context.Context, entries []entry) error {
	if len(entries) == 0 {
		return nil
	}
	ts := s.records.Now()
	var additions []format.ListEntry
	for _, e := range entries {
		value, err := json.Marshal(e)
		if err != nil || len(value) > format.MaxEntryValue {
			return InvalidError("the name is too long to store")
		}
		addition := format.Add(e.ID, ts)
		addition.Value = value
		additions = append(additions, addition)
	}
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	defer s.noteChange()
	return s.records.Append(ctx, db.TeamsList, additions...)
}

// end ends entries permanently.
func (s *Store) end(ctx context.Context, why kinds.AccountChange, subject string, entries []entry) error {
	var ids []string
	for _, e := range entries {
		ids = append(ids, e.ID)
	}
	defer s.noteChange()
	return revocable.Teams.End(ctx, s.records, why.Of(subject), ids...)
}
