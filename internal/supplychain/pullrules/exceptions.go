package pullrules

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Exception says that a rule tolerates an image or a vulnerability.
type Exception struct {
	Rule  string    `json:"rule"`
	Until time.Time `json:"until"`
}

// Rules returns the rules for a repository. The caller must not change them.
func (c *Checker) Rules(repository string) []*policy.PullRule {
	return c.config.Load().rules.PullRules(repository)
}

// VulnerabilityExceptions returns the current exceptions for a vulnerability in a repository, under
// any of its names. It does no I/O.
func (c *Checker) VulnerabilityExceptions(repository string, names []string) (list []Exception) {
	for _, rule := range c.Rules(repository) {
		if until := rule.ExceptedUntil(repository, names...); until.After(c.opt.Now()) {
			list = append(list, Exception{rule.Name, until.UTC()})
		}
	}
	return list
}

// ImageExceptions returns the current exceptions for a manifest, and for the indexes that list it.
// It reads the storage only if a rule has an exception for some image.
func (c *Checker) ImageExceptions(ctx context.Context, repository string, d digest.Digest) (list []Exception, err error) {
	now := c.opt.Now()
	for _, rule := range c.Rules(repository) {
		k := &check{Checker: c, repository: repository, rule: rule, now: now, horizon: now.AddDate(100, 0, 0)}
		until, err := k.exceptedUntil(ctx, d)
		// An undecided error means that the search for parent indexes has hit a limit. The error is
		// ignored here, because Checker.Check reports it.
		if err != nil && !errors.As(err, new(undecided)) {
			return nil, err
		}
		if until.After(now) {
			list = append(list, Exception{rule.Name, until.UTC()})
		}
	}
	return list, nil
}
