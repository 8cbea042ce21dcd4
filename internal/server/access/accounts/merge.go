package accounts

import (
	"context"
	"slices"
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
