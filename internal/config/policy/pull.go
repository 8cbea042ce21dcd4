package policy

import (
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// PullRule restricts the images that clients may pull. Package pullrules decides whether an image
// satisfies it.
type PullRule struct {
	Name         string
	Repositories Patterns
	// Signers lists the names of trusted keys and CAs. One of them must have signed the image. If
	// the list is empty, no signature is required.
	Signers []string
	// Severity is the lowest severity at which a vulnerability violates the rule. A vulnerability
	// is ignored while it has no fix, and for the period Grace after the registry first sees a fix.
	// If Severity is scan.Unknown, the rule ignores all vulnerabilities.
	Severity scan.Severity
	Grace    time.Duration
	// MaxScanAge is the age after which a scan result no longer satisfies the rule. Zero means no
	// limit.
	MaxScanAge time.Duration
	// RequireScan makes the rule require a scan even for old images. An image is old if it was
	// pushed before the registry stored its first scan result. The configuration's default is true.
	RequireScan bool
	// Enforce makes the registry refuse pulls that violate the rule. If it is false, violations are
	// only reported.
	Enforce bool
	// Exempt lists the clients that the rule does not apply to, in the syntax of AccessRule.Pull.
	Exempt     []string
	Exceptions []Exception
	// Approvers lists the users who may add exceptions while the registry runs, in the syntax of
	// AccessRule.Pull.
	Approvers []string
}

// HasApprovers reports whether the rule accepts exceptions from outside the configuration file.
func (r *PullRule) HasApprovers() bool { return len(r.Approvers) > 0 }

// LimitsSeverity reports whether the rule examines vulnerabilities.
func (r *PullRule) LimitsSeverity() bool { return r.Severity != scan.Unknown }

// PatternsWithin returns the rule's patterns that begin with the name of an upstream registry. Only
// those are enforced in that upstream's cache.
func (r *PullRule) PatternsWithin(upstream string) Patterns {
	return slices.DeleteFunc(slices.Clone(r.Repositories), func(pattern string) bool { return !strings.HasPrefix(pattern, upstream+"/") })
}

// Exception suspends a pull rule for one image or one vulnerability.
type Exception struct {
	// ID is the digest of a manifest, or the ID of a vulnerability.
	ID string
	// Repositories limits the exception to the matching repositories. If it is empty, the exception
	// applies in every repository that its pull rule covers.
	Repositories Patterns
	// Until is the moment at which the exception ends.
	Until time.Time
	// By and Reason describe an approved exception. They are empty for one in the configuration.
	By, Reason string
}

// IsForImage reports whether the exception is for an image rather than for a vulnerability. It
// tells them apart by the hyphen that every vulnerability ID has and that no digest has.
func (e *Exception) IsForImage() bool { return !strings.Contains(e.ID, "-") }

// AppliesTo reports whether the exception covers a repository. It assumes that the exception's pull
// rule covers that repository.
func (e *Exception) AppliesTo(repository string) bool {
	return len(e.Repositories) == 0 || e.Repositories.Match(repository)
}

// LongestException returns the rule's exception for any of the given IDs in a repository. Each ID
// is a digest or a vulnerability ID, and its case is ignored. If several exceptions match, the one
// that ends last counts. If none matches, the result is the zero value.
func (r *PullRule) LongestException(repository string, ids ...string) (longest Exception) {
	for _, e := range r.Exceptions {
		matches := func(id string) bool { return strings.EqualFold(id, e.ID) }
		if e.Until.After(longest.Until) && slices.ContainsFunc(ids, matches) && e.AppliesTo(repository) {
			longest = e
		}
	}
	return longest
}

// ExceptedUntil returns the end of the LongestException, or the zero time if there is none.
func (r *PullRule) ExceptedUntil(repository string, ids ...string) time.Time {
	return r.LongestException(repository, ids...).Until
}

// PullRules returns the pull rules for a repository. An image must satisfy all of them.
func (r *Rules) PullRules(repository string) (rules []*PullRule) {
	if r == nil {
		return nil
	}
	for i := range r.Pull {
		if r.Pull[i].Repositories.Match(repository) {
			rules = append(rules, &r.Pull[i])
		}
	}
	return rules
}

// MaxScanAge returns the shortest PullRule.MaxScanAge among the rules for a repository. It returns
// zero if no rule limits the age of scan results.
func (r *Rules) MaxScanAge(repository string) (age time.Duration) {
	for _, rule := range r.PullRules(repository) {
		if rule.MaxScanAge != 0 && (age == 0 || rule.MaxScanAge < age) {
			age = rule.MaxScanAge
		}
	}
	return age
}

// Exempts reports whether a pull rule lists a user as exempt, directly or through a group.
func (r *Rules) Exempts(rule *PullRule, u User) bool {
	if u.Delegated {
		u = User{}
	}
	return r.Access != nil && r.Access.names(rule.Exempt, u)
}

// Approves reports whether a pull rule lists a user as an approver, directly or through a group.
func (a *Access) Approves(rule *PullRule, u User) bool {
	return a != nil && u.Name != "" && !u.Delegated && a.names(rule.Approvers, u)
}
