package policy

import (
	"slices"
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
	// TeamImmutable lets teams add immutability rules. Existing ones apply regardless.
	TeamImmutable bool
	// TeamWebhooks are the origins to which the webhooks of teams may go.
	TeamWebhooks Origins

	ofTeams *TeamProtections
}

// Immutable is a rule for tags that cannot change once they are set.
type Immutable struct {
	Name         string
	Repositories Patterns
	Tags         Patterns
	Except       Patterns // tags that may change although they match Tags
}

// Covers reports whether the rule makes a tag immutable.
func (r *Immutable) Covers(repository, tag string) bool {
	return r.Tags.Match(tag) && !r.Except.Match(tag) && r.Repositories.Match(repository)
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
	// DigestTagged extends Untagged to the images that have lost all tags but sha256-HEX.
	DigestTagged bool `json:",omitempty"`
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
	if rule := firstCovering(r.Immutable, repository, tag); rule != nil {
		return rule
	}
	return r.ofTeams.immutableTag(repository, tag)
}

func firstCovering(rules []Immutable, repository, tag string) *Immutable {
	for i := range rules {
		if rules[i].Covers(repository, tag) {
			return &rules[i]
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
