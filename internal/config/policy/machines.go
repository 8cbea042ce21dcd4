package policy

import (
	"slices"
	"strings"
)

// IsMachine reports whether a name belongs to an issuer without browser sign-in. Such an issuer
// admits every job or pod of a platform, so the entry "users" lets its logins only pull.
func (a *Access) IsMachine(name string) bool {
	issuer, _, hasIssuer := strings.Cut(name, ":")
	if a == nil || !hasIssuer || strings.HasPrefix(name, robotPrefix) || name == anyLogin.Name {
		return false
	}
	return !slices.Contains(a.SignInIssuers, issuer)
}

// matches is like Named, except that "users" matches no machine.
func (a *Access) matches(entry string, u User) bool {
	if entry == users && a.IsMachine(u.Name) {
		return false
	}
	return Named(entry, u)
}
