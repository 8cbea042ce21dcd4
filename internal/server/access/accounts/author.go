package accounts

import (
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
)

// authorID identifies the author of an invitation. It keeps an issuer's prefix, but hashes the
// name, which may not fit into an entry.
func authorID(name string) string { return name[:strings.Index(name, ":")+1] + idOf(name) }

// EndInvitationsBy ends the open invitations of an author, who may have kept their links, and
// returns the names of their accounts, which stay. An invitation without a stored author ends too.
// It also works on a full disk, and while the lists are damaged.
func (s *Store) EndInvitationsBy(ctx context.Context, author string) (names []string, err error) {
	snapshot, err := s.readWith(ctx, s.records.SalvageList)
	if err != nil {
		return nil, err
	}
	for _, a := range snapshot.All() {
		mayBeTheirs := a.invitation.Author == authorID(author) || a.invitation.Author == ""
		if !mayBeTheirs || !a.InvitedUntil().After(snapshot.read) {
			continue
		}
		code := entry{Kind: passwordEntry, ID: passwordID(a.ID(), 0), Account: a.ID()}
		if err := s.end(ctx, kinds.PasswordChanged, a.Name, code); err != nil {
			return names, err
		}
		names = append(names, a.Name)
	}
	return names, nil
}

// LacksAuthor reports whether the invitation is from a local user who no longer exists, as after an
// edit of the password file or an import.
func (a *Account) LacksAuthor(localUsers map[string]policy.User) bool {
	for name := range localUsers {
		if authorID(name) == a.invitation.Author {
			return false
		}
	}
	return a.invitation.Author != "" && !strings.Contains(a.invitation.Author, ":")
}
