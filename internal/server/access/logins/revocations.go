package logins

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// applicableRevocations returns the revocations of a backup, except for each removal that a grant
// of this registry escapes. Storing such a removal would tell the source that the grant was made
// afterward, so the source would import the grant.
func applicableRevocations(backup *kinds.Logins, source, here *inventory) (applicable []*statefile.Entry) {
	revoked := make(map[string]bool)
	for _, l := range backup.Revocations {
		revoked[string(l.Entry.Name)] = true
	}
	surviving := here.without(func(id string) bool { return revoked[id] })

	isEscaped := func(id string, change kinds.AccountChange, subject string) bool {
		switch change {
		case kinds.AccountRemoved:
			return surviving.accounts[subject] != nil
		case kinds.GroupRemoved:
			groups := surviving.accounts[subject].Groups()
			group, isKnown := here.accounts[subject].GroupWithID(id)
			takesEffect := isKnown && !slices.Contains(groups, group)
			return !takesEffect && !containsAll(source.accounts[subject].Groups(), groups)
		case kinds.MemberRemoved, kinds.MemberDemoted:
			team, member, _ := strings.Cut(subject, " ")
			return surviving.role(team, member).Exceeds(source.role(team, member))
		}
		return false
	}
	for _, l := range backup.Revocations {
		change, subject, _ := kinds.ParseAccountChange(l.Entry.Value)
		if !isEscaped(string(l.Entry.Name), change, subject) {
			applicable = append(applicable, l.Entry)
		}
	}
	return applicable
}

func containsAll(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(item string) bool { return !slices.Contains(list, item) })
}
