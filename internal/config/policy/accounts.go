package policy

import "slices"

// Accounts holds the settings for users whose passwords are stored in the registry.
type Accounts struct {
	// Groups lists the local groups that an administrator may assign to an account.
	Groups []string
}

// HasAccounts reports whether accounts can log in.
func (a *Access) HasAccounts() bool { return a != nil && a.Accounts != nil }

// IsAssignable reports whether an account's stored membership in a local group counts.
func (a *Access) IsAssignable(group string) bool {
	return a.HasAccounts() && slices.Contains(a.Accounts.Groups, group)
}

// AnyAccount returns an account with the given groups whose name only a wildcard matches.
func AnyAccount(groups ...string) User { return User{Name: "\x00", Groups: groups} }

// Naming returns the names of the rules that list a local user, directly or through a group of the
// configuration. Entries that match every user do not count. r.Access must not be nil.
func (r *Rules) Naming(user string) []string {
	return r.rulesWith(func(entry string) bool {
		return r.Access.names([]string{entry}, User{Name: user}) && !r.Access.names([]string{entry}, AnyAccount())
	})
}

// rulesWith returns the names of the rules of all kinds that list a selected client.
func (r *Rules) rulesWith(isSelected func(entry string) bool) (names []string) {
	add := func(rule string, entries []string) {
		if slices.ContainsFunc(entries, isSelected) {
			names = append(names, rule)
		}
	}
	for _, rule := range r.Access.Rules {
		add(rule.Name, rule.Clients())
	}
	for _, rule := range r.Access.Robots {
		add(rule.Name, rule.Managers)
	}
	for _, rule := range r.Pull {
		add(rule.Name, slices.Concat(rule.Exempt, rule.Approvers))
	}
	return names
}
