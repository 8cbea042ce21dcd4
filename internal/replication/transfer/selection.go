package transfer

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Selection selects images of another registry, by their names in that registry. The zero value
// selects everything.
type Selection struct {
	Repositories policy.Patterns // repositories to select; empty selects all
	Exclude      policy.Patterns // repositories to skip
	Tags         policy.Patterns // tags to select; empty selects all
}

// HasRepository reports whether a repository is selected.
func (s Selection) HasRepository(name string) bool {
	return (len(s.Repositories) == 0 || s.Repositories.Match(name)) && !s.Exclude.Match(name)
}

// HasTag reports whether a tag's name matches s.Tags. If s.Tags is empty, every name matches.
func (s Selection) HasTag(name string) bool { return len(s.Tags) == 0 || s.Tags.Match(name) }

// MayNeed reports whether a copy may need a tag. That is true for a selected tag. It is also true
// for a tag that attaches an artifact to an image, such as cosign's sha256-HEX.sig, because the
// image may be selected even if the artifact's tag is not.
func (s Selection) MayNeed(tag string) bool { return s.HasTag(tag) || images.AttachedTo(tag) != "" }

// Coverage finds the patterns of a Selection that match nothing. Such a pattern either has a typo,
// or names something that the source hides from this user. It must be reported, because the copy
// would otherwise be incomplete without anyone noticing.
type Coverage struct {
	repositories, tags policy.Patterns // the patterns that have not matched yet
	hasTag             bool            // some pattern for tags has matched
}

// Coverage returns a Coverage in which no pattern has matched yet.
func (s Selection) Coverage() *Coverage {
	c := &Coverage{tags: slices.Clone(s.Tags)}
	for _, pattern := range s.Repositories {
		c.repositories = append(c.repositories, alternatives(pattern)...)
	}
	if len(c.repositories) == 0 {
		c.repositories = policy.Patterns{"**"}
	}
	return c
}

// alternatives expands shop/{app,api} to shop/app and shop/api, so that Coverage can report each of
// them separately if it matches nothing. A pattern with several pairs of braces is not expanded,
// because not every combination is expected to exist.
func alternatives(pattern string) (list []string) {
	if strings.Count(pattern, "{") != 1 {
		return []string{pattern}
	}
	prefix, rest, _ := strings.Cut(pattern, "{")
	choices, suffix, _ := strings.Cut(rest, "}")
	for choice := range strings.SplitSeq(choices, ",") {
		list = append(list, prefix+choice+suffix)
	}
	return list
}

// AddRepository records a match for every repository pattern that matches name. Call it for each of
// the source's repositories that has a selected tag.
func (c *Coverage) AddRepository(name string) { c.repositories = unmatched(c.repositories, name) }

// AddTag records a match for every tag pattern that matches name. Call it for each selected tag of
// the source. It returns true if name is the first match for some pattern.
func (c *Coverage) AddTag(name string) bool {
	before := len(c.tags)
	c.tags = unmatched(c.tags, name)
	matched := len(c.tags) < before
	c.hasTag = c.hasTag || matched
	return matched
}

// Unmatched returns the patterns that have matched nothing, and so suggest that the copy is
// incomplete. One unmatched repository pattern is enough for that, because the source may be hiding
// the repository from this user. Tag patterns are returned only if all of them are unmatched (see
// UnusedTags).
func (c *Coverage) Unmatched() (repositories, tags []string) {
	if c.hasTag {
		return c.repositories, nil
	}
	return c.repositories, c.tags
}

// UnusedTags returns the tag patterns that have matched nothing. They deserve only a warning,
// because matching tags may be pushed later. If all tag patterns are unmatched, UnusedTags returns
// nil, and Unmatched returns them instead.
func (c *Coverage) UnusedTags() []string {
	if c.hasTag && len(c.tags) > 0 {
		return c.tags
	}
	return nil
}

func unmatched(patterns policy.Patterns, name string) policy.Patterns {
	return slices.DeleteFunc(patterns, func(p string) bool { return policy.Patterns{p}.Match(name) })
}

// Within reports whether the given repository equals, or is nested below, one of the listed
// repositories. An empty list matches every name.
func Within(name string, some []string) bool {
	return len(some) == 0 || slices.ContainsFunc(some, func(s string) bool { return name == s || strings.HasPrefix(name, s+"/") })
}
