package accounts

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
)

// Invite creates an account without a password, and returns the code of its invitation, which
// cannot be recovered later. The caller must have checked the groups, and that the password file
// lacks the name.
//
// With reset, the new account replaces an existing one, and keeps its groups unless others are
// given. Invite fails with ErrExists, with ErrUnknown for a reset, or with an InvalidError.
func (s *Store) Invite(ctx context.Context, name, author string, groups []string, reset bool) (a *Account, code string, err error) {
	if err := htpasswd.CheckName(name); err != nil {
		return nil, "", InvalidError(err.Error())
	}
	snapshot, err := s.Read(ctx)
	if err != nil {
		return nil, "", err
	}
	old := snapshot.Find(name)
	switch {
	case old != nil && !reset:
		return nil, "", ErrExists
	case old == nil && reset:
		return nil, "", ErrUnknown
	case len(groups) == 0:
		groups = old.Groups()
	}
	code = rand.Text()
	id := idOf(code)
	a = &Account{Name: name, invitation: entry{Kind: invitationEntry, ID: id, Account: id, Created: time.Now().UTC(), Hash: hashOf(code)}}
	a.invitation.Origin = old.Origin()
	a.invitation.Author = authorID(author)
	a.memberships = a.newMemberships(groups)
	if err := s.add(ctx, name, a.entries()...); err != nil {
		return nil, "", err
	}
	return a, code, s.end(ctx, kinds.PasswordChanged, name, snapshot.entriesOf(name)...)
}

// newMemberships returns entries for those of the groups that the account lacks.
func (a *Account) newMemberships(groups []string) (entries []entry) {
	for _, group := range distinct.Sorted(groups) {
		if !slices.Contains(a.Groups(), group) {
			entries = append(entries, entry{Kind: membershipEntry, ID: idOf(rand.Text()), Account: a.invitation.ID, Created: time.Now().UTC(), Group: group})
		}
	}
	return entries
}

// SetGroups replaces the groups of an account, or fails with ErrUnknown. The caller must have
// checked the groups.
func (s *Store) SetGroups(ctx context.Context, name string, groups []string) error {
	snapshot, err := s.Read(ctx)
	if err != nil {
		return err
	}
	a := snapshot.Find(name)
	if a == nil {
		return ErrUnknown
	}
	added := a.newMemberships(groups)
	ended := slices.DeleteFunc(a.memberships, func(m entry) bool { return slices.Contains(groups, m.Group) })
	if err := s.end(ctx, kinds.GroupRemoved, name, ended...); err != nil {
		return err
	}
	return s.add(ctx, name, added...)
}

// Remove removes an account permanently, or fails with ErrUnknown. It also works on a full disk,
// and while the lists are damaged.
func (s *Store) Remove(ctx context.Context, name string) error {
	snapshot, err := s.readWith(ctx, s.records.SalvageList)
	if err != nil {
		return err
	}
	entries := snapshot.entriesOf(name)
	if len(entries) == 0 {
		return ErrUnknown
	}
	return s.end(ctx, kinds.AccountRemoved, name, entries...)
}
