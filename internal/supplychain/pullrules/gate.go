package pullrules

import (
	"context"
	"errors"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// errNotStored keeps a manifest from passing only because its signatures and its scan have nothing
// to attach to.
const errNotStored = undecided("the cache cannot store its manifest, because the cache is full or read-only, or the manifest is invalid")

// isGate reports whether a rule that matches a repository is a gate there.
func (c *Checker) isGate(rule *policy.PullRule, repository string) bool {
	if !rule.Enforce || !c.opt.Mirrored(repository) {
		return false
	}
	upstream, _, _ := strings.Cut(repository, "/")
	return c.opt.IsProxy || rule.PatternsWithin(upstream).Match(repository)
}

// HasGate reports whether a repository is mirrored, and a rule is enforced in it.
func (c *Checker) HasGate(repository string) bool {
	return slices.ContainsFunc(c.config.Load().rules.PullRules(repository), func(r *policy.PullRule) bool { return c.isGate(r, repository) })
}

// HasGateWithin reports whether an enforced rule names an upstream of mirror.registries.
func (c *Checker) HasGateWithin(upstream string) bool {
	return slices.ContainsFunc(c.config.Load().rules.Pull, func(r policy.PullRule) bool { return r.Enforce && len(r.PatternsWithin(upstream)) > 0 })
}

// applied returns a rule as it works in a repository that it matches.
func (c *Checker) applied(rule *policy.PullRule, repository string) *policy.PullRule {
	if !c.opt.Mirrored(repository) {
		return rule
	}
	cached := *rule
	cached.Enforce = c.isGate(rule, repository)
	if cached.Enforce && cached.LimitsSeverity() {
		cached.RequireScan = true
	}
	return &cached
}

// allApplied calls applied for each rule, and overwrites the slice.
func (c *Checker) allApplied(rules []*policy.PullRule, repository string) []*policy.PullRule {
	for i, rule := range rules {
		rules[i] = c.applied(rule, repository)
	}
	return rules
}

// Predict is like Check, for a pull that no client has made. It marks the violations that a real
// pull through the cache could avoid.
func (c *Checker) Predict(ctx context.Context, p Pull) []Violation {
	violations := c.Check(ctx, p)
	if len(violations) == 0 || !c.opt.Mirrored(p.Repository) {
		return violations
	}
	ofManifest := violations // those that do not come from a platform that clients request separately
	if db.IsIndex(p.Manifest.MediaType) {
		p.ByPlatform = true
		ofManifest = c.Check(ctx, p)
	}
	for i := range violations {
		v := &violations[i]
		v.AsksUpstream = v.LacksSignature
		v.ByPlatform = !slices.ContainsFunc(ofManifest, func(own Violation) bool { return own.Rule == v.Rule && own.LacksSignature == v.LacksSignature })
	}
	return violations
}

// checkStored returns the violation of a gate by a manifest that the cache only relays, if any.
func (c *Checker) checkStored(ctx context.Context, rules []*policy.PullRule, p Pull) []Violation {
	i := slices.IndexFunc(rules, func(r *policy.PullRule) bool { return c.isGate(r, p.Repository) })
	if i < 0 {
		return nil
	}
	_, err := c.images.Manifest(ctx, p.Repository, p.Manifest.Digest)
	if err == nil {
		return nil
	}
	if errors.Is(err, images.ErrManifestUnknown) {
		err = errNotStored
	}
	f := failure{rule: rules[i], err: err}
	v := f.violation(c.opt.Now())
	v.Err = err // No verdict will come, so the status must count the pull as failed.
	return []Violation{v}
}

// MayBeAttachment reports whether a pull could be exempt as that of an attachment, once the
// manifest's blobs or children are stored. It is false for a manifest with an image's layers.
func (p Pull) MayBeAttachment() bool {
	hasAttachedTag := images.AttachedTo(p.Tag) != ""
	if db.IsIndex(p.Manifest.MediaType) {
		return hasAttachedTag
	}
	layers := p.Manifest.Document().Layers
	isDocument := len(layers) > 0 && !slices.ContainsFunc(layers, func(layer v1.Descriptor) bool { return !isDocumentType(layer.MediaType) })
	return isDocument && (p.Tag == "" || hasAttachedTag)
}

// WithUnknownSignatures changes the violations of a pull for which the cache could not fetch all
// signatures. The image may be signed, so the verdict is undecided.
func WithUnknownSignatures(violations []Violation, cause error) []Violation {
	for i := range violations {
		if v := &violations[i]; v.LacksSignature && v.Status == Refused {
			v.Status = Undecided
			v.Reason = "the cache cannot fetch or store its signatures"
			v.Err = cause
		}
	}
	slices.SortStableFunc(violations, bySeverity)
	return violations
}
