package accounts

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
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

func (s *Store) readWith(ctx context.Context, readList revocable.ReadList) (*Snapshot, error) {
	began := time.Now()
	view, err := revocable.Accounts.Read(ctx, readList)
	return &Snapshot{entries: view.Entries, revoked: view.Revoked, withheld: s.withheld, read: began}, err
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

func (s *Store) noteChange() { s.changed.Store(new(time.Now())) }

// add stores entries of a user in one write.
func (s *Store) add(ctx context.Context, user string, entries ...entry) error {
	if len(entries) == 0 {
		return nil
	}
	ts := s.records.Now()
	var additions []format.ListEntry
	for _, e := range entries {
		encoded, err := e.encode(user, ts)
		if err != nil {
			return err
		}
		additions = append(additions, encoded)
	}
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	defer s.noteChange()
	return s.records.Append(ctx, db.AccountsList, additions...)
}

// end ends entries of a user permanently. The end of an invitation covers the whole account.
func (s *Store) end(ctx context.Context, why kinds.AccountChange, user string, entries ...entry) error {
	var names []string
	for _, e := range entries {
		names = append(names, e.key(user))
	}
	defer s.noteChange()
	return revocable.Accounts.End(ctx, s.records, why.Of(user), names...)
}
