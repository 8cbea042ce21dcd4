package policy

import (
	"slices"
	"strings"
	"time"

	"github.com/bmatcuk/doublestar/v4"
)

// Rules are all rules of a registry. A nil *Rules has no rules.
type Rules struct {
	Access    *Access // nil if policy.access is not configured
	Immutable []Immutable
	Quotas    []Quota
	Retention []Retention
	Pull      []PullRule
	// TeamRetention turns on the retention rules that teams store in the registry.
	TeamRetention bool
}

// Immutable is a rule for tags that cannot change once they are set.
type Immutable struct {
	Name         string
	Repositories Patterns
	Tags         Patterns
	Except       Patterns // tags that may change although they match Tags
}

// Quota limits the contents of repositories.
type Quota struct {
	Name string
	// A quota has one of two scopes. With Repositories, it limits each matching repository
	// separately. With Prefix, it limits the total of all repositories at or below that prefix. For
	// example, the prefix "team" includes team and team/app. A prefix whose last component is
	// {user} stands for many prefixes, such as home/ann and home/bob, and limits each separately.
	Repositories Patterns
	Prefix       string
	Bytes        int64 // limit on the total size of distinct blobs and manifests; 0 means no limit
	Tags         int64 // 0 means no limit
}

// IsQuotaPrefix reports whether a text is valid as Quota.Prefix.
func IsQuotaPrefix(prefix string) bool {
	if parent, isHome := homesBelow(prefix); isHome {
		prefix = parent + "user"
	}
	return !strings.ContainsAny(prefix, globCharacters) && strings.Trim(prefix, "/") == prefix && CheckRepositories(prefix) == nil
}

// homesBelow returns "home/" for the prefix home/{user}, or false unless its last component is
// {user}.
func homesBelow(prefix string) (parent string, ok bool) {
	parent, ok = strings.CutSuffix(prefix, userInPath)
	return parent, ok && (parent == "" || strings.HasSuffix(parent, "/"))
}

// Patterns returns the patterns for the repositories that count towards the quota.
func (q *Quota) Patterns() Patterns {
	if q.Prefix == "" {
		return q.Repositories
	}
	return Patterns{strings.Replace(q.Prefix, userInPath, "*", 1) + "/**"}
}

// scope returns the quota's scope for a repository, or false if the quota does not apply to it.
func (q *Quota) scope(repository string) (s Scope, ok bool) {
	if q.Prefix == "" {
		return Scope{Name: repository}, q.Repositories.Match(repository)
	}
	if parent, isHome := homesBelow(q.Prefix); isHome {
		rest, isBelow := strings.CutPrefix(repository, parent)
		name, _, _ := strings.Cut(rest, "/")
		return Scope{Name: parent + name, Prefix: true}, isBelow && component.MatchString(name)
	}
	s = Scope{Name: q.Prefix, Prefix: true}
	return s, s.Has(repository)
}

// Retention is a retention rule. A tag is deleted only if at least one rule applies to it, and none
// of the applicable rules keeps it.
type Retention struct {
	Name         string
	Repositories Patterns
	Tags         Patterns
	Except       Patterns
	// Newest is the number of newest matching tags to keep in each repository. Pushed is how long
	// to keep a tag after its last push. Pulled is how long to keep a tag after its last push or
	// pull. A field that is zero keeps no tags.
	Newest         int
	Pushed, Pulled time.Duration
	// NewestImages is the number of newest images to keep in each repository, counting only images
	// with a matching tag. All matching tags of these images are kept.
	NewestImages int
	// Untagged is how long to keep a manifest that has no tag, is not a referrer (such as a
	// signature), and is not listed in an index. Zero means that the rule does not apply to such
	// manifests.
	Untagged time.Duration
	// Bytes is the budget of all of the rule's repositories together, or 0. It keeps the most
	// recently used images that fit. Untagged images take part only if Untagged is set.
	Bytes int64
}

// OfTags reports whether the rule applies to tags, not only to untagged manifests.
func (r *Retention) OfTags() bool {
	return r.Newest > 0 || r.NewestImages > 0 || r.Pushed > 0 || r.Pulled > 0 || r.Bytes > 0
}

// HasBudget reports whether the rule sets Bytes.
func (r *Retention) HasBudget() bool { return r.Bytes > 0 }

// AppliesTo reports whether the rule may delete a tag.
func (r *Retention) AppliesTo(tag string) bool {
	return r.OfTags() && r.Tags.Match(tag) && !r.Except.Match(tag)
}

// Patterns are glob patterns for names: * matches any characters except a slash, ** any number of
// components, ? one character, [a-z] one character of a set, and {a,b} either alternative.
type Patterns []string

// Match reports whether one of the patterns matches a name.
func (p Patterns) Match(name string) bool {
	return slices.ContainsFunc(p, func(pattern string) bool {
		ok, err := doublestar.Match(pattern, name)
		return ok && err == nil
	})
}

// ImmutableTag returns the rule that makes a tag immutable, or nil.
func (r *Rules) ImmutableTag(repository, tag string) *Immutable {
	if r == nil {
		return nil
	}
	for i := range r.Immutable {
		if rule := &r.Immutable[i]; rule.Tags.Match(tag) && !rule.Except.Match(tag) && rule.Repositories.Match(repository) {
			return rule
		}
	}
	return nil
}

// Scope is a set of repositories whose usage counts towards the same quotas. It is either a single
// repository, or all repositories at or below a prefix.
type Scope struct {
	Name   string // the repository name or the prefix
	Prefix bool
	Quotas []*Quota // the scope must stay within all of these quotas
}

// String returns the name of the repository, or the prefix with a trailing slash.
func (s *Scope) String() string {
	if s.Prefix {
		return s.Name + "/"
	}
	return s.Name
}

// Has reports whether a repository belongs to the scope.
func (s *Scope) Has(repository string) bool {
	rest, ok := strings.CutPrefix(repository, s.Name)
	return ok && (rest == "" || s.Prefix && rest[0] == '/')
}

// Scopes returns the quotas that apply to a repository, grouped by scope. A scope is the set of
// repositories whose usage a quota limits: either this repository alone, or everything below one of
// its prefixes.
func (r *Rules) Scopes(repository string) (scopes []Scope) {
	if r == nil {
		return nil
	}
	for i := range r.Quotas {
		q := &r.Quotas[i]
		s, ok := q.scope(repository)
		if !ok {
			continue
		}
		at := slices.IndexFunc(scopes, func(o Scope) bool { return o.Name == s.Name && o.Prefix == s.Prefix })
		if at < 0 {
			at, scopes = len(scopes), append(scopes, s)
		}
		scopes[at].Quotas = append(scopes[at].Quotas, q)
	}
	return scopes
}

// Exceeded returns the first quota of the scope that the usage exceeds, or nil.
func (s *Scope) Exceeded(bytes, tags int64) *Quota {
	for _, q := range s.Quotas {
		if q.Bytes > 0 && bytes > q.Bytes || q.Tags > 0 && tags > q.Tags {
			return q
		}
	}
	return nil
}

// Retained returns the retention rules for a repository.
func (r *Rules) Retained(repository string) (rules []*Retention) {
	if r == nil {
		return nil
	}
	for i := range r.Retention {
		if r.Retention[i].Repositories.Match(repository) {
			rules = append(rules, &r.Retention[i])
		}
	}
	return rules
}
