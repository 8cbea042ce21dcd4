package pullrules

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Exception describes a current exception of a pull rule. Other rules may still refuse the image.
type Exception struct {
	Rule  string    `json:"rule"`
	Until time.Time `json:"until"`
	// The approver. Absent for an exception in the configuration file.
	By     string `json:"by,omitempty"`
	Reason string `json:"reason,omitempty"` // the approver's reason
}

func describe(rule *policy.PullRule, e policy.Exception) Exception {
	return Exception{Rule: rule.Name, Until: e.Until.UTC(), By: e.By, Reason: e.Reason}
}

// Rules returns the rules for a repository, as they work there. The caller must not change them.
func (c *Checker) Rules(repository string) []*policy.PullRule {
	return c.allApplied(c.config.Load().rules.PullRules(repository), repository)
}

// Rule returns the rule with the given name, or nil. The caller must not change it.
func (c *Checker) Rule(name string) *policy.PullRule {
	rules := c.config.Load().rules.Pull
	if i := slices.IndexFunc(rules, func(r policy.PullRule) bool { return r.Name == name }); i >= 0 {
		return &rules[i]
	}
	return nil
}

// WhyIgnored returns why a current exception among stored does not apply, or "" if it does.
func (c *Checker) WhyIgnored(stored *exceptions.Stored, e exceptions.Exception) string {
	return c.whyIgnored(stored, e, c.Rule(e.Rule))
}

func (c *Checker) whyIgnored(stored *exceptions.Stored, e exceptions.Exception, rule *policy.PullRule) string {
	switch {
	case rule == nil:
		return "its rule no longer exists"
	case !rule.HasApprovers():
		return "its rule names no approvers"
	case stored.Damaged():
		return "the stored exceptions are damaged"
	case c.opt.Withheld(e.ID):
		return "a newer copy of this registry has withdrawn it"
	}
	return ""
}

// withApproved returns copies of rules that also have their approved exceptions. It reads the
// storage only if a rule has approvers. After an error, the copies have no approved exceptions.
func (c *Checker) withApproved(ctx context.Context, rules ...policy.PullRule) ([]policy.PullRule, error) {
	rules = slices.Clone(rules)
	if !slices.ContainsFunc(rules, func(r policy.PullRule) bool { return r.HasApprovers() }) {
		return rules, nil
	}
	stored, err := exceptions.Read(ctx, c.images)
	if err != nil {
		return rules, err
	}
	// A cluster member without a quorum may have missed a withdrawal.
	if kv.StaleReadsOf(ctx).Used() != nil {
		return rules, nil
	}
	current := stored.Current(c.opt.Now())
	for i := range rules {
		rule := &rules[i]
		rule.Exceptions = slices.Clone(rule.Exceptions)
		for _, e := range current {
			if e.Rule == rule.Name && c.whyIgnored(stored, e, rule) == "" {
				approved := policy.Exception{ID: e.Target, Repositories: policy.Patterns{e.Repository}, Until: e.Until, By: e.By, Reason: e.Reason}
				rule.Exceptions = append(rule.Exceptions, approved)
			}
		}
	}
	return rules, nil
}

// completeRule returns k.rule with its approved exceptions, which it reads once. Only a check that
// has found a fault calls it, so that other pulls cost no further read. After an error, the rule
// has only the exceptions in the configuration file.
func (k *check) completeRule(ctx context.Context) (*policy.PullRule, error) {
	if k.complete == nil {
		rules, err := k.withApproved(ctx, *k.rule)
		k.complete, k.completeErr = &rules[0], err
	}
	return k.complete, k.completeErr
}

// Effective holds the rules with all of their exceptions, as of the time at which it was read.
type Effective struct {
	checker *Checker
	rules   policy.Rules
	now     time.Time
}

// Effective returns the rules with the configured and the approved exceptions. It reads the storage
// only if a rule has approvers.
func (c *Checker) Effective(ctx context.Context) (*Effective, error) {
	rules, err := c.withApproved(ctx, c.config.Load().rules.Pull...)
	if err != nil {
		return nil, err
	}
	return &Effective{c, policy.Rules{Pull: rules}, c.opt.Now()}, nil
}

// Rules returns the rules for a repository.
func (e *Effective) Rules(repository string) []*policy.PullRule {
	return e.checker.allApplied(e.rules.PullRules(repository), repository)
}

// VulnerabilityExceptions returns each rule's longest current exception for a vulnerability in a
// repository, under any of its names.
func (e *Effective) VulnerabilityExceptions(repository string, names []string) (list []Exception) {
	for _, rule := range e.Rules(repository) {
		if longest := rule.LongestException(repository, names...); longest.Until.After(e.now) {
			list = append(list, describe(rule, longest))
		}
	}
	return list
}

// ImageExceptions returns each rule's longest current exception for a manifest, or for an index
// that lists it.
func (c *Checker) ImageExceptions(ctx context.Context, repository string, d digest.Digest) (list []Exception, err error) {
	now := c.opt.Now()
	for _, rule := range c.Rules(repository) {
		k := &check{Checker: c, repository: repository, rule: rule, now: now, horizon: now.AddDate(100, 0, 0)}
		longest, err := k.imageException(ctx, d)
		// An undecided error means that the search for parent indexes has hit a limit. The error is
		// ignored here, because Checker.Check reports it.
		if err != nil && !errors.As(err, new(undecided)) {
			return nil, err
		}
		if longest.Until.After(now) {
			list = append(list, describe(rule, longest))
		}
	}
	return list, nil
}
