package pullrules

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// This file finds the images that pull rules accept without a scan, so that the registry's status
// can report them.
//
// By default, a rule that limits the severity of vulnerabilities accepts an unscanned image if the
// image was pushed before the registry's first scan. That is a risk for followers and imports,
// which copy images without their scan results. The rule may then accept every copied image, even
// one that the original registry refuses.

// MaxUnscanned is the maximum number of images that Checker.Unscanned returns.
const MaxUnscanned = 100

func mayAcceptUnscanned(r *policy.PullRule) bool { return r.LimitsSeverity() && !r.RequireScan }

// AcceptedUnscanned returns the names of the severity-limiting rules that accept a pull although
// the image has no scan result. It omits a rule that has an exception for the image, because that
// rule accepts the image on purpose.
func (c *Checker) AcceptedUnscanned(ctx context.Context, p Pull) (names []string, err error) {
	rules := slices.DeleteFunc(c.config.Load().rulesFor(p), func(r *policy.PullRule) bool { return !mayAcceptUnscanned(r) })
	if len(rules) == 0 {
		return nil, nil
	}
	platforms, err := c.platforms(ctx, p.Repository, p.Manifest)
	if errors.As(err, new(undecided)) {
		// The index is too large or too deeply nested to check. Check reports that as a violation,
		// so no rule accepts the image.
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	digests := make([]digest.Digest, len(platforms))
	for i, platform := range platforms {
		digests[i] = platform.digest
	}
	unscanned, _, err := c.acceptedUnscanned(ctx, p.Repository, digests)
	if err != nil {
		return nil, err
	}
	for _, rule := range rules {
		if slices.ContainsFunc(unscanned, func(d digest.Digest) bool { return !c.isExcepted(ctx, rule, p.Repository, d) }) {
			names = append(names, rule.Name)
		}
	}
	return names, nil
}

// Unscanned lists the images that an enforced severity-limiting rule accepts although they have no
// scan result. It returns up to MaxUnscanned names of the form REPOSITORY@DIGEST. A repository
// without unscanned images is not examined again until it changes.
func (c *Checker) Unscanned(ctx context.Context) (list []string, err error) {
	config := c.config.Load().rules
	isIrrelevant := func(r *policy.PullRule) bool { return !r.Enforce || !mayAcceptUnscanned(r) }
	if !slices.ContainsFunc(config.Pull, func(r policy.PullRule) bool { return !isIrrelevant(&r) }) {
		return nil, nil
	}
	names, _, err := c.images.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return nil, err
	}
	rulesOf := func(name string) []*policy.PullRule { return slices.DeleteFunc(config.PullRules(name), isIrrelevant) }
	names = slices.DeleteFunc(names, func(name string) bool { return len(rulesOf(name)) == 0 || c.opt.Mirrored(name) })
	repositories, err := c.images.Fingerprints(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, r := range repositories {
		unscanned, err := c.unscannedIn(ctx, r)
		if err != nil {
			return nil, err
		}
		for _, d := range unscanned {
			if slices.ContainsFunc(rulesOf(r.Name), func(rule *policy.PullRule) bool { return !c.isExcepted(ctx, rule, r.Name, d) }) {
				list = append(list, images.Name(r.Name, "", d))
			}
			if len(list) == MaxUnscanned {
				return list, nil
			}
		}
	}
	return list, nil
}

// unscannedIn returns the images of a repository that have no scan result and were pushed before
// the registry's first scan. An empty result is cached until the repository changes.
func (c *Checker) unscannedIn(ctx context.Context, r images.RepositorySummary) ([]digest.Digest, error) {
	if known, ok := c.scanned.Get(r.Name); ok && known == r.Fingerprint {
		return nil, nil
	}
	manifests, err := c.images.ManifestSet(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	list, complete, err := c.acceptedUnscanned(ctx, r.Name, slices.Collect(manifests.All()))
	if err == nil && complete && len(list) == 0 {
		c.scanned.Put(r.Name, r.Fingerprint, 1)
	}
	return list, err
}

// acceptedUnscanned filters digests. It keeps the images that need a scan, have no scan result, and
// were pushed before the registry's first scan. complete is false if a manifest could not be
// examined because it is not stored. That happens during a push, which lists a manifest before
// storing it.
func (c *Checker) acceptedUnscanned(ctx context.Context, repository string, digests []digest.Digest) (list []digest.Digest, complete bool, err error) {
	began, err := c.scans.Began(ctx)
	if err != nil {
		return nil, false, err
	}
	results, err := c.scans.Results(ctx, repository, digests...)
	if err != nil {
		return nil, false, err
	}
	complete = true
	for i, d := range digests {
		if results[i].Summary != nil {
			continue
		}
		m, err := c.images.Manifest(ctx, repository, d)
		switch {
		case errors.Is(err, images.ErrManifestUnknown):
			complete = false
		case err != nil:
			return nil, false, err
		case !db.IsIndex(m.MediaType) && predatesScans(m.Pushed, began) && scans.Scannable(m.Document()):
			list = append(list, d)
		}
	}
	return list, complete, nil
}

// isExcepted reports whether a rule has a current exception for the image d. If an error prevents
// finding such an exception, it returns false.
func (c *Checker) isExcepted(ctx context.Context, rule *policy.PullRule, repository string, d digest.Digest) bool {
	now := c.opt.Now()
	k := &check{Checker: c, repository: repository, rule: rule, now: now, horizon: now}
	return len(k.fail(ctx, d, failure{})) == 0
}
