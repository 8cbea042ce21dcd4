package policy

import (
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
)

// IsNamespace reports whether a text is a valid repository name, and thus a namespace.
func IsNamespace(text string) bool {
	return !slices.ContainsFunc(strings.Split(text, "/"), func(part string) bool { return !component.MatchString(part) })
}

func isWithin(repository, namespace string) bool {
	return (&Scope{Name: namespace, Prefix: true}).Has(repository)
}

// MayReach reports whether a pattern might match a repository at or below a namespace. It ignores
// everything after the pattern's first wildcard, so it can return false positives.
func MayReach(pattern, namespace string) bool { return mayOverlap(pattern, namespace) }

// Reaches reports whether the patterns can match a repository at or below a namespace.
func (p Patterns) Reaches(namespace string) bool { return len(p.Within(namespace)) > 0 }

// Within returns patterns that match the same repositories as p at or below a namespace, and no
// others. Each begins with the namespace, so it reveals no other namespace that p names. The
// component {user} counts as *.
func (p Patterns) Within(namespace string) Patterns {
	var within Patterns
	for _, pattern := range p {
		if !mayOverlap(pattern, namespace) {
			continue
		}
		for _, variant := range expand(strings.ReplaceAll(pattern, userInPath, "*")) {
			for _, rest := range remainders(strings.Split(variant, "/"), strings.Split(namespace, "/")) {
				within = append(within, path.Join(namespace, rest))
			}
		}
	}
	if all := namespace + "/**"; slices.Contains(within, all) {
		return Patterns{all}
	}
	return distinct.Sorted(within)
}

// remainders returns what is left of a pattern after each way in which its first components can
// match all of names.
func remainders(pattern, names []string) []string {
	switch {
	case len(names) == 0:
		return []string{strings.Join(pattern, "/")}
	case len(pattern) == 0:
		return nil
	case pattern[0] == "**":
		return slices.Concat(remainders(pattern[1:], names), remainders(pattern, names[1:]))
	case doublestar.MatchUnvalidated(pattern[0], names[0]):
		return remainders(pattern[1:], names[1:])
	}
	return nil
}
