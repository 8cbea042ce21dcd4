package accounts

import (
	"context"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ID identifies the account until its next reset. The revocation of this ID ends the account.
func (a *Account) ID() string { return a.invitation.ID }

// WasReset reports whether the account has replaced one with the same Origin.
func (a *Account) WasReset() bool { return a.invitation.Origin != "" }

// OnlyInGroups returns a copy of the account without the memberships of other groups.
func (a *Account) OnlyInGroups(groups []string) *Account {
	limited := *a
	limited.memberships = slices.DeleteFunc(slices.Clone(a.memberships), func(m entry) bool { return !slices.Contains(groups, m.Group) })
	return &limited
}

// GroupWithID returns the group of the membership with an ID. A nil Account has none.
func (a *Account) GroupWithID(id string) (group string, found bool) {
	if a == nil {
		return "", false
	}
	for _, m := range a.memberships {
		if m.ID == id {
			return m.Group, true
		}
	}
	return "", false
}

// Without returns the account as it would be after some revocations, or nil if they end it.
func (a *Account) Without(isRevoked func(id string) bool) *Account {
	return accountOf(a.Name, a.entries(), isRevoked)
}

// Merge is like Restore, for a result of Decode.
func (s *Store) Merge(ctx context.Context, a *Account) (restored bool, err error) {
	return s.restore(ctx, a.Name, a.entries())
}

// DropEnded drops the entries that another registry's revocations have ended, so that they stay
// ended if damage destroys a revocation.
func (s *Store) DropEnded(ctx context.Context) error {
	snapshot, err := s.readWith(ctx, s.records.List)
	if err != nil {
		return err
	}
	ts := s.records.Now()
	var drops []format.ListEntry
	previous := ""
	for listed := range snapshot.entries.All() {
		user, _, _ := strings.Cut(listed.Name, " ")
		if user == previous {
			continue
		}
		previous = user
		for _, e := range snapshot.entriesOf(user) {
			if snapshot.hasEnded(e.ID) || snapshot.hasEnded(e.Account) {
				drops = append(drops, format.Drop(e.key(user), ts))
			}
		}
	}
	return s.write(ctx, db.AccountsList, drops)
}
