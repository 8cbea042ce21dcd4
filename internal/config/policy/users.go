package policy

import (
	"slices"
	"strings"
)

// UsersIncludes reports whether the entry "users" can give a login an action. It gives a guest
// nothing, and lets a machine only pull.
func (a *Access) UsersIncludes(name string, action Action) bool {
	return !a.IsGuest(name) && (action == Pull || !a.IsMachine(name))
}

// IsGuest reports whether a name belongs to one of the GuestIssuers.
func (a *Access) IsGuest(name string) bool {
	issuer, _, hasIssuer := strings.Cut(name, ":")
	return a != nil && hasIssuer && slices.Contains(a.GuestIssuers, issuer)
}

// IsMachine reports whether a name belongs to an issuer without browser sign-in. Such an issuer
// admits every job or pod of a platform.
func (a *Access) IsMachine(name string) bool {
	issuer, _, hasIssuer := strings.Cut(name, ":")
	if a == nil || !hasIssuer || strings.HasPrefix(name, robotPrefix) || name == anyLogin.Name {
		return false
	}
	return !slices.Contains(a.SignInIssuers, issuer)
}

// pullsAsMachine reports whether "users" lets a login pull, although matches excludes it.
func (a *Access) pullsAsMachine(name string) bool { return a.IsMachine(name) && !a.IsGuest(name) }

// matches is like Named, except that "users" matches no machine and no guest.
func (a *Access) matches(entry string, u User) bool {
	if entry == users && !a.UsersIncludes(u.Name, Push) {
		return false
	}
	return Named(entry, u)
}

// RuleNamingUsers returns the name of a rule that lists "users", directly or through a group, or
// "" if there is none.
func (r *Rules) RuleNamingUsers() string {
	if r.Access == nil {
		return ""
	}
	names := r.rulesWith(func(entry string) bool {
		group, isGroup := LocalGroup(entry)
		return entry == users || (isGroup && slices.Contains(r.Access.Groups[group], users))
	})
	if len(names) == 0 {
		return ""
	}
	return names[0]
}
