package tokens

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// LockOut ends all sessions of a user, and revokes the user's tokens. It also works on a full
// disk. If the list of tokens is damaged, it revokes those that it finds, and then fails.
func (s *Store) LockOut(ctx context.Context, user string) error {
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx))
	defer cancel()
	cutoff := s.opt.Now().Add(access.SessionLifetime).UTC()
	removal := kinds.AccountRemoved.Of(user)
	removal = removal[:min(len(removal), format.MaxEntryValue)] // The value only serves messages.
	// Only the revocation is backed up. The sign-outs stay in effect if it is lost.
	if err := s.appendRevocation(ctx, LockOutID(user), uint64(cutoff.Unix()), removal); err != nil {
		return err
	}
	err := s.changeSignOuts(ctx, user, func(ended *storedSignOuts) { ended.endUntil(cutoff) })
	if err != nil && !errors.Is(err, errUnreadable) { // An unreadable record refuses every session.
		return err
	}
	list, err := s.records.SalvageList(ctx, tokensList)
	if err != nil {
		return err
	}
	for e := range list.All() {
		if string(e.Value) != user {
			continue
		}
		if _, err := s.remove(ctx, e.Name); err != nil {
			return err
		}
	}
	if list.Damaged() {
		return fmt.Errorf("some tokens may be missing from their list, so repeat the removal after a repair: %w", store.ErrListDamaged)
	}
	return nil
}

// LockOutID names the entry in db.RevocationsList that ends a user's sessions. The entry's size is
// the latest expiry of these sessions.
func LockOutID(user string) string {
	id, _ := hashOf("sessions of " + user)
	return id
}

// isLockedOut reports whether LockOut has ended a session, possibly in a newer copy of the
// registry.
func (s *Store) isLockedOut(ctx context.Context, session access.Session) (bool, error) {
	id := LockOutID(session.User)
	if s.withheld != nil && s.withheld(id) {
		return true, nil
	}
	revoked, err := s.records.SalvageList(ctx, revokedList)
	if err != nil {
		return false, err
	}
	e, found := revoked.Get(id)
	return found && session.Expires.Unix() <= int64(e.Size), nil
}

// RecordRemoval records permanently that a user of the password file has been removed. It does so
// as the revocation of a token that does not exist, which every backup and version carries along.
func (s *Store) RecordRemoval(ctx context.Context, user string) error {
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx))
	defer cancel()
	return s.appendRevocation(ctx, removalID(user), 0, []byte(localRevocation))
}

func removalID(user string) string {
	id, _ := hashOf("removal of " + user)
	return id
}

// WasRemoved reports whether an account or a user of the password file with a name has ever been
// removed.
func (s *Store) WasRemoved(ctx context.Context, user string) (bool, error) {
	revoked, err := s.records.SalvageList(ctx, revokedList)
	if err != nil {
		return false, err
	}
	ofAccount := kinds.AccountRemoved.Of(user)
	for e := range revoked.All() {
		isPermanent := e.Size == 0 // LockOut also stores names that nobody has had.
		if isPermanent && bytes.Equal(e.Value, ofAccount) {
			return true, nil
		}
	}
	return revoked.Has(removalID(user)), nil
}

// HasSignedIn reports whether a sign-in of an issuer's user can be read.
func (s *Store) HasSignedIn(ctx context.Context, name string) bool {
	last, err := s.lastSignIn(ctx, name)
	return err == nil && last != nil
}

// Owners returns the sorted names of all users and robots that have a token. It reads no token.
func (s *Store) Owners(ctx context.Context) ([]string, error) {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return nil, err
	}
	owners := make(map[string]bool)
	for e := range list.All() {
		owners[string(e.Value)] = true
	}
	return slices.Sorted(maps.Keys(owners)), nil
}
