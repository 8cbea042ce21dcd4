package accounts

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/lastuse"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// cacheLifetime is how long a change on another machine can go unnoticed.
const cacheLifetime = 5 * time.Second

var (
	// ErrUnknown means that no account has the requested name.
	ErrUnknown = errors.New("there is no such account")
	// ErrExists means that the name of a new account is taken.
	ErrExists = errors.New("the account already exists")
	// ErrInvitation means that a code is wrong, used, or expired.
	ErrInvitation = errors.New("the invitation is not valid")
	// ErrOutdated means that the password has changed since it was checked.
	ErrOutdated = errors.New("the password has changed in the meantime")
	// ErrDamaged means that a stored list is corrupted, so that a removal may be unreadable.
	ErrDamaged = errors.New(`the stored accounts are damaged; the command "status" has the remedy`)
)

// InvalidError explains why a name, a password, or a group is not acceptable.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// Store reads and changes accounts. It is safe for concurrent use, and any number of Stores may
// share the same storage.
type Store struct {
	records  *store.Records
	withheld func(id string) bool
	uses     *lastuse.List
	cached   atomic.Pointer[Snapshot]
	changed  atomic.Pointer[time.Time] // when this Store last wrote
}

// New returns a Store. It does no I/O.
func New(records *store.Records) *Store {
	s := &Store{records: records, uses: lastuse.New(records, db.AccountUsesList), withheld: func(string) bool { return false }}
	s.cached.Store(new(Snapshot))
	s.changed.Store(new(time.Time))
	return s
}

// Withhold makes the Store ignore each entry for which hasEnded reports that a newer copy of the
// registry has ended it. It must be called before the first read.
func (s *Store) Withhold(hasEnded func(id string) bool) { s.withheld = hasEnded }

// Read returns the current accounts. It costs two reads of cached lists, and fails with ErrDamaged
// or an error of the storage.
func (s *Store) Read(ctx context.Context) (*Snapshot, error) {
	snapshot, err := s.readWith(kv.ForCredentials(ctx), s.records.List)
	if errors.Is(err, store.ErrListDamaged) {
		return nil, ErrDamaged
	}
	if err != nil {
		return nil, err
	}
	s.cached.Store(snapshot)
	return snapshot, nil
}

func (s *Store) readWith(ctx context.Context, readList func(context.Context, string) (*store.List, error)) (snapshot *Snapshot, err error) {
	snapshot = &Snapshot{withheld: s.withheld, read: time.Now()}
	snapshot.entries, err = readList(ctx, db.AccountsList)
	if err == nil && snapshot.entries.Len() > 0 {
		snapshot.revoked, err = readList(ctx, db.RevocationsList)
	}
	return snapshot, err
}

// Recent is like Read, but may lack the changes that other Stores made in the last five seconds.
func (s *Store) Recent(ctx context.Context) (*Snapshot, error) {
	if last := s.Last(); time.Since(last.read) < cacheLifetime && last.read.After(*s.changed.Load()) {
		return last, nil
	}
	return s.Read(ctx)
}

// ReadForLogin is like Read, but also fails with store.ErrSuspended while a removal may be lost.
func (s *Store) ReadForLogin(ctx context.Context) (*Snapshot, error) {
	if err := s.records.CheckNotSuspended(ctx); err != nil {
		return nil, err
	}
	return s.Read(ctx)
}

// RecentForLogin is like Recent, but fails as ReadForLogin does.
func (s *Store) RecentForLogin(ctx context.Context) (*Snapshot, error) {
	if err := s.records.CheckNotSuspended(ctx); err != nil {
		return nil, err
	}
	return s.Recent(ctx)
}

// Last returns the result of the last successful Read, however old it is.
func (s *Store) Last() *Snapshot { return s.cached.Load() }

func (s *Store) write(ctx context.Context, list string, entries []format.ListEntry) error {
	if len(entries) == 0 {
		return nil
	}
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	err := s.records.Append(ctx, list, entries...)
	s.changed.Store(new(time.Now()))
	return err
}

// add stores entries of a user in one write.
func (s *Store) add(ctx context.Context, user string, entries ...entry) error {
	ts := s.records.Now()
	var additions []format.ListEntry
	for _, e := range entries {
		encoded, err := e.encode(user, ts)
		if err != nil {
			return err
		}
		additions = append(additions, encoded)
	}
	return s.write(ctx, db.AccountsList, additions)
}

// end ends entries of a user permanently, even on a full disk. It also drops them from their list,
// so that old hashes disappear, and so that they stay ended if damage destroys a revocation.
func (s *Store) end(ctx context.Context, why kinds.AccountChange, user string, entries ...entry) error {
	ctx = kv.UseReserve(ctx)
	ts := s.records.Now()
	isEnding := make(map[string]bool)
	for _, e := range entries {
		isEnding[e.ID] = true
	}
	var revocations, drops []format.ListEntry
	for _, e := range entries {
		drops = append(drops, format.Drop(e.key(user), ts))
		// The end of an invitation covers the whole account.
		if e.Kind == invitationEntry || !isEnding[e.Account] {
			revocation := format.Add(e.ID, ts)
			revocation.Value = why.Of(user)
			revocations = append(revocations, revocation)
		}
	}
	if err := s.write(ctx, db.RevocationsList, revocations); err != nil {
		return err
	}
	return s.write(ctx, db.AccountsList, drops)
}
