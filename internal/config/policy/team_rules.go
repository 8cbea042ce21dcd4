package policy

import "path"

// Selection is a named set of tags in a team's namespace, as the team has written it. It is stored,
// so the names of its fields must not change.
type Selection struct {
	Name string `json:"name"`
	// Repositories are relative to the team's namespace. Default: the whole namespace.
	Repositories []string `json:"repositories,omitempty"`
	Tags         []string `json:"tags,omitempty"`
	Except       []string `json:"except,omitempty"`
}

// Below returns the patterns of the repositories with their complete names.
func (s Selection) Below(namespace string) (complete Patterns) {
	if len(s.Repositories) == 0 {
		return Patterns{namespace + "/**"}
	}
	for _, pattern := range s.Repositories {
		complete = append(complete, namespace+"/"+pattern)
	}
	return complete
}

// Immutable returns the rule that makes the selected tags immutable.
func (s Selection) Immutable(namespace string) Immutable {
	return Immutable{Name: s.Name + " of team " + path.Base(namespace), Repositories: s.Below(namespace), Tags: s.Tags, Except: s.Except}
}

// TeamProtections are the immutability rules that teams have stored. A nil value has none.
type TeamProtections struct {
	ByNamespace map[string][]Immutable
	// Followed holds the repositories in these namespaces to which the rules do not apply, because
	// their source decides.
	Followed map[string]bool
}

// Reaches reports whether a repository is in a namespace that has rules.
func (p *TeamProtections) Reaches(repository string) bool { return len(p.rulesAbove(repository)) > 0 }

// rulesAbove considers every enclosing namespace, because those of suspended teams can overlap.
func (p *TeamProtections) rulesAbove(repository string) (rules []Immutable) {
	for name := repository; p != nil && name != path.Dir(name); name = path.Dir(name) {
		rules = append(rules, p.ByNamespace[name]...)
	}
	return rules
}

func (p *TeamProtections) immutableTag(repository, tag string) *Immutable {
	if p == nil || p.Followed[repository] {
		return nil
	}
	return firstCovering(p.rulesAbove(repository), repository, tag)
}

// OfTeams returns the rules that WithTeams has added, or nil.
func (r *Rules) OfTeams() *TeamProtections {
	if r == nil {
		return nil
	}
	return r.ofTeams
}

// WithTeams returns the same rules with other rules of teams. It does not change r.
func (r *Rules) WithTeams(p *TeamProtections) *Rules {
	if r.OfTeams() == p {
		return r
	}
	var merged Rules
	if r != nil {
		merged = *r
	}
	merged.ofTeams = p
	return &merged
}

// MayHaveImmutable reports whether any tag of a repository might be immutable.
func (r *Rules) MayHaveImmutable(repository string) bool {
	return r != nil && (len(r.Immutable) > 0 || r.ofTeams.Reaches(repository))
}
