package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// AccessRisks describes the ways in which the rules probably permit too much or too little.
// Each of them can be intended, so they are not part of Warnings, for which a strict check fails.
func (s *Settings) AccessRisks() (risks []string) {
	if s.Policy.Access != nil && !s.hasAdministrator() {
		risks = append(risks, "no rule in policy.access gives admin to anyone who can log in, so nobody can see the status or manage all tokens remotely; "+
			"add a rule such as {name: operators, admin: [alice]}")
	}
	for _, pattern := range s.Policy.Access.PrivateLockouts() {
		risks = append(risks, fmt.Sprintf(`%s is private, so logged-in users and robots cannot pull it through a wider rule for "anonymous"; `+
			`say who may, with a rule such as {name: private, repositories: [%[1]q], pull: [users]}`, pattern))
	}
	return slices.Concat(risks, privilegedGroupRisks(s.Policy), s.teamRisks(), teamRobotRisks(s.Policy), quotaRisks(s.Policy))
}

func (s *Settings) hasAdministrator() bool {
	clients := newClients(s.Config)
	canLogIn := func(entry string) bool {
		if entry != "users" && !strings.Contains(entry, ":") && s.Config.Auth.Type() == "" {
			return false
		}
		why, _ := clients.whyUnmatched(entry)
		return why == ""
	}
	isAssignable := func(entry string) bool {
		group, ok := policy.LocalGroup(entry)
		return ok && s.Policy.Access.IsAssignable(group)
	}
	return slices.ContainsFunc(s.Policy.Access.Rules, func(rule policy.AccessRule) bool {
		return slices.ContainsFunc(rule.Admin, isAssignable) || slices.ContainsFunc(expandGroups(s.Policy.Access, rule.Admin), canLogIn)
	})
}

// expandGroups replaces each local group in a rule's list with its members.
func expandGroups(access *policy.Access, entries []string) (expanded []string) {
	for _, entry := range entries {
		if group, ok := policy.LocalGroup(entry); ok {
			expanded = append(expanded, access.Groups[group]...)
		} else {
			expanded = append(expanded, entry)
		}
	}
	return expanded
}
