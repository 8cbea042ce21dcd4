package policy

import (
	"path"
	"slices"
	"strings"
)

// Quota limits the contents of repositories.
type Quota struct {
	Name string
	// A quota has one of two scopes. With Repositories, it limits each matching repository
	// separately. With Prefix, it limits the total of all repositories at or below that prefix. For
	// example, the prefix "team" includes team and team/app. A prefix whose last component is
	// {user} stands for many prefixes, such as home/ann and home/bob, and limits each separately.
	Repositories Patterns
	Prefix       string
	// Except lists the namespaces, such as home/ann, to which a prefix with {user} does not apply.
	Except []string `json:",omitempty"`
	Bytes  int64    // limit on the total size of distinct blobs and manifests; 0 means no limit
	Tags   int64    // 0 means no limit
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
		s = Scope{Name: parent + name, Prefix: true}
		return s, isBelow && component.MatchString(name) && !slices.Contains(q.Except, s.Name)
	}
	s = Scope{Name: q.Prefix, Prefix: true}
	return s, s.Has(repository)
}

// CanExcept reports whether a namespace is one of those for which the quota's prefix stands.
func (q *Quota) CanExcept(namespace string) bool {
	parent, isHome := homesBelow(q.Prefix)
	name, isBelow := strings.CutPrefix(namespace, parent)
	return isHome && isBelow && component.MatchString(name)
}

// Masks reports whether q keeps another quota from ever reaching one of its limits, because q has a
// lower limit for a prefix that contains all of its repositories. It can return false negatives.
func (q *Quota) Masks(other *Quota) bool {
	isLower := func(own, others int64) bool { return own > 0 && own < others }
	hasLowerLimit := isLower(q.Bytes, other.Bytes) || isLower(q.Tags, other.Tags)
	if q.Prefix == "" || !hasLowerLimit {
		return false
	}
	return !slices.ContainsFunc(other.Patterns(), func(pattern string) bool {
		_, contains := q.scope(literalNamespace(pattern))
		return !contains
	})
}

// literalNamespace returns the components of a pattern that precede its first wildcard.
func literalNamespace(pattern string) string {
	if i := strings.IndexAny(pattern, globCharacters); i >= 0 {
		return path.Dir(pattern[:i])
	}
	return pattern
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
