package accounts

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Snapshot holds the accounts as of the time at which they were read. The zero value has none.
type Snapshot struct {
	entries, revoked *store.List
	withheld         func(id string) bool
	read             time.Time
}

func (s *Snapshot) hasEnded(id string) bool { return s.revoked.Has(id) || s.withheld(id) }

// entriesOf returns the readable entries of a user, including those that have ended.
func (s *Snapshot) entriesOf(user string) (entries []entry) {
	prefix := user + " "
	for after := prefix; ; {
		next, _ := s.entries.Page(after, 1, nil)
		if len(next) == 0 || !strings.HasPrefix(next[0].Name, prefix) {
			return entries
		}
		after = next[0].Name
		var e entry
		if json.Unmarshal(next[0].Value, &e) == nil {
			entries = append(entries, e)
		}
	}
}

// Find returns the account with a name, or nil. Of concurrent invitations, the newest counts.
func (s *Snapshot) Find(name string) *Account { return accountOf(name, s.entriesOf(name), s.hasEnded) }

// accountOf returns the account that the entries of a user form, or nil.
func accountOf(name string, entries []entry, hasEnded func(id string) bool) *Account {
	a := &Account{Name: name}
	for _, e := range entries {
		if e.Kind == invitationEntry && !hasEnded(e.ID) && e.Created.After(a.invitation.Created) {
			a.invitation = e
		}
	}
	id := a.invitation.ID
	if id == "" {
		return nil
	}
	for _, e := range entries {
		switch {
		case e.Account != id:
		case e.Kind == passwordEntry && e.Number > a.password.Number:
			a.password = e
		case e.Kind == membershipEntry && !hasEnded(e.ID):
			a.memberships = append(a.memberships, e)
		}
	}
	// An older copy of the registry can know that a password has ended, but lack its successor.
	isReplaced := hasEnded(passwordID(id, a.password.Number))
	if isReplaced {
		a.password.Hash = ""
	}
	if isReplaced || a.password.Number > 0 {
		a.invitation.Hash = ""
	}
	return a
}

// WithCredential is like Find, but returns nil unless the account has the given Account.Credential.
func (s *Snapshot) WithCredential(name, credential string) *Account {
	if a := s.Find(name); credential != "" && a.Credential() == credential {
		return a
	}
	return nil
}

// All returns the accounts, sorted by name.
func (s *Snapshot) All() (all []*Account) {
	previous := ""
	for e := range s.entries.All() {
		name, _, _ := strings.Cut(e.Name, " ")
		if name == previous {
			continue
		}
		previous = name
		if a := s.Find(name); a != nil {
			all = append(all, a)
		}
	}
	return all
}

// Invited returns the account whose unused and unexpired invitation has a code, or nil.
func (s *Snapshot) Invited(code string) *Account {
	suffix := " " + idOf(code)
	for e := range s.entries.All() {
		name, ok := strings.CutSuffix(e.Name, suffix)
		if !ok {
			continue
		}
		if a := s.Find(name); a != nil && a.invitation.Hash == hashOf(code) && s.read.Before(a.InvitedUntil()) {
			return a
		}
	}
	return nil
}
