package policy

import (
	"slices"
	"strings"
)

// PrivateLockouts returns the patterns of private repositories that everybody could pull through
// "anonymous" if they were public, and for which no rule says who may pull instead. It tests one
// repository for each pattern.
func (a *Access) PrivateLockouts() (patterns []string) {
	if a == nil {
		return nil
	}
	public := *a
	public.Private = Private{}
	for _, upstream := range a.Private.Upstreams {
		for _, entry := range upstream.Repositories {
			pattern := upstream.Prefix + entry
			isLockedOut := func(variant string) bool {
				repository := wildcard.ReplaceAllString(strings.ReplaceAll(variant, "**", "*"), "x")
				_, wouldBeOpen := public.Allows(User{}, repository, Pull)
				_, hasAccess := a.Allows(anyLogin, repository, Pull)
				return wouldBeOpen && !hasAccess && !a.hasOwnRule(pattern, repository)
			}
			if slices.ContainsFunc(expand(pattern), isLockedOut) {
				patterns = append(patterns, pattern)
			}
		}
	}
	return patterns
}

// hasOwnRule reports whether a rule names the readers of a private repository with the pattern that
// makes it private, or with a narrower one.
func (a *Access) hasOwnRule(pattern, repository string) bool {
	return slices.ContainsFunc(a.Rules, func(r AccessRule) bool {
		isAimed := slices.Contains(r.Repositories, pattern) || !a.Private.excludesAnonymous(r.Repositories, repository)
		return isAimed && len(a.withoutAnonymous(slices.Concat(r.Pull, r.Push))) > 0
	})
}
