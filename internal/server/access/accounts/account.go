package accounts

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// InvitationLifetime is how long an unused invitation is valid.
const InvitationLifetime = 7 * 24 * time.Hour

// credentialPrefix begins the result of Account.Credential.
const credentialPrefix = "account:"

// IsCredential reports whether a credential identifies the password of an account.
func IsCredential(credential string) bool { return strings.HasPrefix(credential, credentialPrefix) }

// Account is the state of an account at the time when it was read.
type Account struct {
	Name string

	invitation  entry // has no Hash once it has been used
	password    entry // has no Hash if there is no valid password
	memberships []entry
}

// PasswordHash returns the bcrypt hash of the password. It returns nil if the account cannot log
// in, or is nil.
func (a *Account) PasswordHash() []byte {
	if a == nil || a.password.Hash == "" {
		return nil
	}
	return []byte(a.password.Hash)
}

// Credential identifies the password without revealing it. It is "" if PasswordHash is nil.
func (a *Account) Credential() string {
	if a.PasswordHash() == nil {
		return ""
	}
	return credentialPrefix + idOf(a.password.ID+a.password.Hash)
}

// Groups returns the sorted names of the stored groups, including those that the configuration no
// longer lets accounts have. A nil Account has none.
func (a *Account) Groups() (groups []string) {
	if a == nil {
		return nil
	}
	for _, m := range a.memberships {
		groups = append(groups, m.Group)
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// Origin identifies the account across resets. A later account with the same name has another
// origin, and that of a nil Account is "".
func (a *Account) Origin() string {
	if a == nil {
		return ""
	}
	return cmp.Or(a.invitation.Origin, a.invitation.ID)
}

// User returns the account as the access rules see it.
func (a *Account) User() policy.User {
	return policy.User{Name: a.Name, Groups: a.Groups(), Account: a.Origin()}
}

// InvitedUntil returns the expiry of the invitation, or the zero time once it has been used.
func (a *Account) InvitedUntil() time.Time {
	if a.invitation.Hash == "" {
		return time.Time{}
	}
	return a.invitation.Created.Add(InvitationLifetime).Truncate(time.Second)
}

// ChangedSince reports whether the account, its password, or a membership is newer than t.
func (a *Account) ChangedSince(t time.Time) bool {
	return slices.ContainsFunc(a.entries(), func(e entry) bool { return e.Created.After(t) })
}

// entries returns the entries that make up the account's state.
func (a *Account) entries() []entry {
	entries := []entry{a.invitation}
	if a.password.Hash != "" {
		entries = append(entries, a.password)
	}
	return append(entries, a.memberships...)
}
