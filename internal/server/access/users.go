package access

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// Users is the Source for everybody with a password. It finds a user first in the htpasswd file,
// and then among the accounts. Like Passwords, it must be the last Source.
type Users struct {
	File     *Passwords
	Accounts *accounts.Store
	// Rules returns the current rules, which say whether accounts are on.
	Rules func() *policy.Access
}

// mayBeAccount reports whether a name must be looked up among the accounts. Everybody else is
// independent of the storage.
func (u *Users) mayBeAccount(name string) bool {
	if !u.Rules().HasAccounts() || htpasswd.CheckName(name) != nil {
		return false
	}
	_, err := u.File.Credential(name)
	return errors.Is(err, ErrUnknown)
}

// Login implements Source.
func (u *Users) Login(ctx context.Context, user, password string) (Identity, error) {
	if !u.mayBeAccount(user) {
		return u.File.Login(ctx, user, password)
	}
	current, err := u.Accounts.ReadForLogin(ctx)
	if err != nil {
		return Identity{}, err
	}
	a := current.Find(user)
	return u.File.verify(ctx, user, password, a.PasswordHash(), a.Credential())
}

// Check implements Source. An identity without a credential never belongs to an account, so that
// an account inherits no old token of a user of the file.
func (u *Users) Check(ctx context.Context, id Identity) error {
	if !accounts.IsCredential(id.Credential) {
		return u.File.Check(ctx, id)
	}
	if _, err := u.File.current(); err != nil {
		return err
	}
	if !u.mayBeAccount(id.Name) {
		return ErrRefused
	}
	recent, err := u.Accounts.RecentForLogin(ctx)
	if err != nil {
		return err
	}
	if recent.WithCredential(id.Name, id.Credential) != nil {
		return nil
	}
	// The password may have just been set on another machine.
	current, err := u.Accounts.Read(ctx)
	if err != nil {
		return err
	}
	if current.WithCredential(id.Name, id.Credential) == nil {
		return ErrRefused
	}
	return nil
}

// WithGroups gives an account its current stored groups and its origin. It returns other users
// unchanged, and so does a nil *Users.
func (u *Users) WithGroups(ctx context.Context, user policy.User) (policy.User, error) {
	if u == nil || !u.mayBeAccount(user.Name) {
		return user, nil
	}
	recent, err := u.Accounts.Recent(ctx)
	if err != nil {
		return user, err
	}
	a := recent.Find(user.Name)
	user.Groups = a.Groups()
	user.Account = a.Origin()
	return user, nil
}

// ActiveAccounts returns the accounts that can log in, or that have been invited to, with their
// stored groups. A nil *Users has none.
func (u *Users) ActiveAccounts(ctx context.Context) (list []policy.User, err error) {
	if u == nil || !u.Rules().HasAccounts() {
		return nil, nil
	}
	current, err := u.Accounts.Read(ctx)
	if err != nil {
		return nil, err
	}
	for _, a := range current.All() {
		hasWayIn := a.PasswordHash() != nil || a.InvitedUntil().After(time.Now())
		if hasWayIn && u.mayBeAccount(a.Name) {
			list = append(list, a.User())
		}
	}
	return list, nil
}
