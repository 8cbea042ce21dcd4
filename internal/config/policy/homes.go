package policy

import (
	"regexp"
	"slices"
	"strings"
)

// userInPath is the placeholder for a user's name in a repository pattern. The repositories that
// such a pattern matches for one user are that user's home.
const userInPath = "{user}"

// component matches one path component of a repository name. A string that matches contains no glob
// metacharacters, so it can be inserted into a glob pattern without escaping.
var component = regexp.MustCompile(`^[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*$`)

// IsHome reports whether a repository pattern contains {user}.
func IsHome(pattern string) bool { return strings.Contains(pattern, userInPath) }

// HomeName returns the text for which {user} stands in this rule, or false if the user has no home
// here. A name that is not a valid path component is never converted into one, because two names
// could then share a home.
func (r *AccessRule) HomeName(user string) (name string, ok bool) {
	name = user
	if r.UserFrom != "" {
		name, ok = strings.CutPrefix(user, r.UserFrom+":")
		if !ok {
			return "", false
		}
	}
	return name, component.MatchString(name)
}

// SharedHomes returns a pattern of each rule if the two might give the same home to users from
// different sources, such as alice and company:alice. It can return false positives, but no false
// negatives. The answer does not depend on which users exist, so it also holds for future users.
func (r *AccessRule) SharedHomes(other *AccessRule) (own, others string, shared bool) {
	if r.UserFrom == other.UserFrom {
		return "", "", false
	}
	for _, pattern := range r.Repositories {
		i := slices.IndexFunc(other.Repositories, func(p string) bool { return IsHome(p) && mayOverlap(pattern, p) })
		if IsHome(pattern) && i >= 0 {
			return pattern, other.Repositories[i], true
		}
	}
	return "", "", false
}

// HomeOf returns the patterns of the repositories in a user's homes.
func (a *Access) HomeOf(user string) (home Patterns) {
	for _, rule := range a.Rules {
		name, hasHome := rule.HomeName(user)
		for _, pattern := range rule.Repositories {
			if hasHome && IsHome(pattern) {
				home = append(home, strings.ReplaceAll(pattern, userInPath, name))
			}
		}
	}
	return home
}
