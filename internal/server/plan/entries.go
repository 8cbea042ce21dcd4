package plan

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// The functions in this file compare the entries of rules as text. They recognize only the obvious
// cases in which one entry includes another, so they err toward reporting a loss.

func isLiteral(entry string) bool { return !strings.ContainsAny(entry, `*?[{\`) }

// includesPattern reports whether a list matches every name that a pattern matches.
func includesPattern(list policy.Patterns, pattern string) bool {
	return slices.ContainsFunc(list, func(wider string) bool {
		switch parent, isTree := strings.CutSuffix(wider, "/**"); {
		case wider == pattern, wider == "**":
			return true
		case isTree && strings.HasPrefix(pattern, parent+"/"):
			return true
		case wider == "*":
			return !strings.Contains(pattern, "/") && !strings.Contains(pattern, "**")
		}
		return isLiteral(pattern) && !policy.IsHome(wider) && policy.Patterns{wider}.Match(pattern)
	})
}

// missingPatterns returns the patterns of before that after does not include.
func missingPatterns(before, after policy.Patterns) []string {
	return filter(before, func(pattern string) bool { return !includesPattern(after, pattern) })
}

// expand replaces the local groups in a list of clients with their members, and sorts the result.
func (s *side) expand(list []string) (clients []string) {
	for _, entry := range distinct.Sorted(list) {
		if group, ok := policy.LocalGroup(entry); ok && s.rules.Access != nil {
			clients = append(clients, s.rules.Access.Groups[group]...)
			clients = append(clients, s.accountsIn(group)...)
		} else {
			clients = append(clients, entry)
		}
	}
	slices.Sort(clients)
	return slices.Compact(clients)
}

// accountsIn returns the names of the accounts whose stored membership in a group counts.
func (s *side) accountsIn(group string) (names []string) {
	for _, user := range s.accounts {
		if slices.Contains(user.Groups, group) && s.rules.Access.IsAssignable(group) {
			names = append(names, user.Name)
		}
	}
	return names
}

// missingClients returns the entries of an expanded list that another one does not include.
func missingClients(before, after []string) []string {
	return filter(before, func(entry string) bool {
		_, found := slices.BinarySearch(after, entry)
		return !found && !slices.ContainsFunc(after, func(wider string) bool { return includesClient(wider, entry) })
	})
}

// missingFor is like missingClients, but knows whom "users" excludes.
func (s *side) missingFor(action policy.Action, before, after []string) []string {
	named := filter(after, func(entry string) bool { return entry != "users" })
	return filter(before, func(entry string) bool {
		if !s.rules.Access.UsersIncludes(strings.TrimPrefix(entry, "group:"), action) {
			return len(missingClients([]string{entry}, named)) > 0
		}
		return len(missingClients([]string{entry}, after)) > 0
	})
}

func includesClient(wider, entry string) bool {
	switch {
	case wider == "anonymous":
		return true
	case entry == "anonymous":
		return false
	case wider == "users":
		return true
	case entry == "users":
		return false
	case isLiteral(entry) && policy.Named(wider, policy.User{Name: entry}):
		return true
	}
	issuer, pattern, hasIssuer := strings.Cut(wider, ":")
	name, isOfIssuer := strings.CutPrefix(entry, issuer+":")
	return hasIssuer && isOfIssuer && includesPattern(policy.Patterns{pattern}, name)
}

// grantees returns the clients that a rule lists for each action.
func grantees(r *policy.AccessRule) map[policy.Action][]string {
	return map[policy.Action][]string{
		policy.Pull: r.Pull, policy.Push: r.Push, policy.Delete: r.Delete, policy.Scan: r.Scan, policy.Report: r.Report, policy.Admin: r.Admin, policy.Audit: r.Audit,
	}
}

// scopeOf returns the patterns of the repositories in which a rule may grant something.
func scopeOf(patterns ...string) (scope policy.Patterns) {
	for _, pattern := range patterns {
		scope = append(scope, strings.ReplaceAll(pattern, "{user}", "*"))
	}
	return scope
}
