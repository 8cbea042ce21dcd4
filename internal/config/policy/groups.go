package policy

import (
	"slices"
	"strings"
)

// members holds the members of a local group.
type members struct {
	names    map[string]bool // the entries that name exactly one user
	patterns []string        // all other entries
}

// includes reports whether a user is among the members.
func (a *Access) includes(m members, u User) bool {
	return m.names[u.Name] || slices.ContainsFunc(m.patterns, func(entry string) bool { return a.matches(entry, u) })
}

// IndexGroups makes the cost of a check independent of how many users the groups list. Call it
// before the rules are in use, and do not change Groups afterwards.
func (a *Access) IndexGroups() {
	if len(a.Groups) == 0 {
		return
	}
	a.indexed = make(map[string]members, len(a.Groups))
	for group, entries := range a.Groups {
		m := members{names: make(map[string]bool)}
		for _, entry := range entries {
			if namesOneUser(entry) {
				m.names[entry] = true
			} else {
				m.patterns = append(m.patterns, entry)
			}
		}
		a.indexed[group] = m
	}
}

func namesOneUser(entry string) bool {
	isKeyword := entry == anonymous || entry == users || strings.HasPrefix(entry, groupPrefix)
	return entry != "" && !isKeyword && !strings.ContainsAny(entry, globCharacters)
}

func (a *Access) membersOf(group string) members {
	if m, ok := a.indexed[group]; ok {
		return m
	}
	return members{patterns: a.Groups[group]}
}
