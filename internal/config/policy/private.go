package policy

import (
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// Private lists the private repositories that a cache serves. The entry "anonymous" of a rule
// applies to such a repository only through a pattern that lies within the repository's entry here.
// A rule for the public images of an upstream therefore does not publish its private ones.
type Private struct {
	Upstreams []PrivateUpstream
	// AllowsWholeUpstream lets a pattern for all repositories of an upstream count too.
	AllowsWholeUpstream bool
	// Former is nil while the registry has an upstream. "anonymous" applies to a repository that it
	// reports only through the repository's exact name.
	Former FormerCache
}

// FormerCache knows what a registry without upstreams has cached earlier.
type FormerCache interface {
	// MayBePrivate may read the storage.
	MayBePrivate(repository string) bool
	// CheckKnown fails if MayBePrivate is true only because the storage is failing.
	CheckKnown(repository string) error
}

// CheckKnown fails if "anonymous" may lack a repository only because the storage is failing.
func (a *Access) CheckKnown(repository string) error {
	if a == nil || a.Private.Former == nil {
		return nil
	}
	isHidden := func(r AccessRule) bool { return r.Repositories.Match(repository) && a.hidesFormer(&r, repository) }
	if !slices.ContainsFunc(a.Rules, isHidden) {
		return nil
	}
	return a.Private.Former.CheckKnown(repository)
}

// PrivateUpstream holds the patterns of one upstream's private repositories.
type PrivateUpstream struct {
	Prefix       string   // such as "docker.io/"; "" in proxy mode
	Repositories Patterns // without Prefix
}

// excludesAnonymous reports whether a repository is private, and none of a rule's patterns opens
// it.
func (p *Private) excludesAnonymous(patterns Patterns, repository string) bool {
	for _, upstream := range p.Upstreams {
		name, ok := strings.CutPrefix(repository, upstream.Prefix)
		if !ok || !upstream.Repositories.Match(name) {
			continue
		}
		entries := variantsMatching(upstream.Repositories, name)
		return !slices.ContainsFunc(variantsMatching(patterns, repository), func(pattern string) bool {
			rest, ok := strings.CutPrefix(pattern, upstream.Prefix)
			counts := ok && (p.AllowsWholeUpstream || strings.Trim(rest, "*?/") != "")
			return counts && slices.ContainsFunc(entries, func(entry string) bool {
				return includes(strings.Split(entry, "/"), strings.Split(rest, "/"))
			})
		})
	}
	return false
}

// hidesFormer is like Private.excludesAnonymous, for Private.Former. It reads the storage only if
// the answer can change a decision.
func (a *Access) hidesFormer(r *AccessRule, repository string) bool {
	if a.Private.Former == nil || repository == "" {
		return false
	}
	namesAnonymous := slices.ContainsFunc(r.repositoryClients(), func(clients *[]string) bool { return a.names(*clients, User{}) })
	if !namesAnonymous || slices.Contains(variantsMatching(r.Repositories, repository), repository) {
		return false
	}
	return a.Private.Former.MayBePrivate(repository)
}

// repositoryClients returns the rule's lists for the actions that concern a repository.
func (r *AccessRule) repositoryClients() []*[]string {
	return []*[]string{&r.Pull, &r.Push, &r.Delete, &r.Scan, &r.Report}
}

// variantsMatching expands the braces in patterns, and returns the results that match a name.
func variantsMatching(patterns Patterns, name string) (variants []string) {
	for _, pattern := range patterns {
		variants = append(variants, expand(pattern)...)
	}
	return slices.DeleteFunc(variants, func(variant string) bool { return !doublestar.MatchUnvalidated(variant, name) })
}

// includes reports whether the pattern outer matches every name that inner matches. Both are split
// into components, and have no braces. If in doubt, it returns false.
func includes(outer, inner []string) bool {
	switch {
	case len(outer) == 0:
		return len(inner) == 0
	case outer[0] == "**":
		return includes(outer[1:], inner) || (len(inner) > 0 && includes(outer, inner[1:]))
	case len(inner) == 0 || inner[0] == "**":
		return false
	}
	return includesComponent(outer[0], inner[0]) && includes(outer[1:], inner[1:])
}

func includesComponent(outer, inner string) bool {
	// Only a star in outer is certain to match whatever a wildcard in inner stands for.
	sample := wildcard.ReplaceAllString(inner, "\x00")
	isDecidable := sample == inner || !strings.ContainsAny(outer, "?[")
	return outer == inner || (isDecidable && doublestar.MatchUnvalidated(outer, sample))
}

// ruleIn returns a rule as it applies in a repository.
func (a *Access) ruleIn(repository string, r *AccessRule) *AccessRule {
	if !a.Private.excludesAnonymous(r.Repositories, repository) && !a.hidesFormer(r, repository) {
		return r
	}
	closed := *r
	for _, clients := range closed.repositoryClients() {
		*clients = a.withoutAnonymous(*clients)
	}
	return &closed
}

// withoutAnonymous returns a rule's list without "anonymous", which may also be in a local group.
func (a *Access) withoutAnonymous(entries []string) (named []string) {
	for _, entry := range entries {
		if group, ok := LocalGroup(entry); ok && a.includes(a.membersOf(group), User{}) {
			named = append(named, a.Groups[group]...)
		} else {
			named = append(named, entry)
		}
	}
	return slices.DeleteFunc(named, func(entry string) bool { return entry == anonymous })
}
