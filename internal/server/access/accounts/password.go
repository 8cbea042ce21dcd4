package accounts

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// minPassword is the minimum length of a password, in characters.
const minPassword = 8

func checkPassword(password string) error {
	switch {
	case utf8.RuneCountInString(password) < minPassword || len(password) > htpasswd.MaxPassword:
		return InvalidError(fmt.Sprintf("a password must have at least %d characters, and at most %d bytes", minPassword, htpasswd.MaxPassword))
	case password != strings.TrimSpace(password) || strings.ContainsFunc(password, unicode.IsControl):
		return InvalidError("a password must be one line without a space at either end, which docker login would remove")
	}
	return nil
}

// Accept uses up an invitation, sets the first password, and returns the account's name. It fails
// with ErrInvitation or an InvalidError.
func (s *Store) Accept(ctx context.Context, code, password string) (name string, err error) {
	name, err = s.setPassword(ctx, password, func(in *Snapshot) *Account { return in.Invited(code) })
	if errors.Is(err, ErrOutdated) {
		return "", ErrInvitation
	}
	return name, err
}

// ChangePassword replaces the password that has the given Account.Credential, which the caller must
// have verified. It fails with ErrOutdated or an InvalidError.
func (s *Store) ChangePassword(ctx context.Context, name, credential, password string) error {
	_, err := s.setPassword(ctx, password, func(in *Snapshot) *Account { return in.WithCredential(name, credential) })
	return err
}

// setPassword stores the next password of the account that find returns, and returns its name.
func (s *Store) setPassword(ctx context.Context, password string, find func(*Snapshot) *Account) (string, error) {
	if err := checkPassword(password); err != nil {
		return "", err
	}
	if err := s.records.CheckNotSuspended(ctx); err != nil { // A used invitation may look unused.
		return "", err
	}
	// Check before hashing, so that strangers cannot occupy the CPU, and again afterwards, because
	// hashing is slow.
	if _, err := s.require(ctx, find); err != nil {
		return "", err
	}
	hash, err := htpasswd.Hash(password)
	if err != nil {
		return "", err
	}
	a, err := s.require(ctx, find)
	if err != nil {
		return "", err
	}
	id := a.invitation.ID
	previous := entry{Kind: passwordEntry, ID: passwordID(id, a.password.Number), Account: id}
	number := a.password.Number + 1
	a.password = entry{Kind: passwordEntry, ID: passwordID(id, number), Account: id, Created: time.Now().UTC(), Hash: string(hash), Number: number}
	if err := s.add(ctx, a.Name, a.password); err != nil {
		return "", err
	}
	if err := s.end(ctx, kinds.PasswordChanged, a.Name, previous); err != nil {
		return "", err
	}
	// A concurrent change may have won.
	_, err = s.require(ctx, func(in *Snapshot) *Account { return in.WithCredential(a.Name, a.Credential()) })
	return a.Name, err
}

// require returns the current account that find selects, or ErrOutdated.
func (s *Store) require(ctx context.Context, find func(*Snapshot) *Account) (*Account, error) {
	snapshot, err := s.Read(kv.AsOf(ctx, time.Now()))
	if err != nil {
		return nil, err
	}
	if a := find(snapshot); a != nil {
		return a, nil
	}
	return nil, ErrOutdated
}
