package pullrules

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// This file finds the images that have no scan result, for the status and for commands. Followers
// and imports copy images without their scan results. A rule that limits the severity of
// vulnerabilities then refuses every copy or, without RequireScan, may accept every copy.

// MaxUnscanned limits the images that the status counts.
const MaxUnscanned = 100

// unscannedImage is an image that needs a scan, and has no result.
type unscannedImage struct {
	digest        digest.Digest
	pushed        time.Time
	predatesScans bool
}

// isAcceptedBy reports whether a rule that limits the severity does without the image's scan.
func (i unscannedImage) isAcceptedBy(r *policy.PullRule) bool {
	return i.predatesScans && !r.RequireScan
}

func mayAcceptUnscanned(r *policy.PullRule) bool { return r.LimitsSeverity() && !r.RequireScan }

// AcceptedUnscanned returns the names of the severity-limiting rules that accept a pull although
// the image has no scan result. It omits a rule that has an exception for the image, because that
// rule accepts the image on purpose.
func (c *Checker) AcceptedUnscanned(ctx context.Context, p Pull) (names []string, err error) {
	rules := slices.DeleteFunc(c.allApplied(c.config.Load().rulesFor(p), p.Repository), func(r *policy.PullRule) bool { return !mayAcceptUnscanned(r) })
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
	unscanned, _, err := c.unscannedAmong(ctx, p.Repository, digests)
	if err != nil {
		return nil, err
	}
	for _, rule := range rules {
		isAccepted := func(i unscannedImage) bool {
			return i.isAcceptedBy(rule) && !c.isExcepted(ctx, rule, p.Repository, i.digest)
		}
		if slices.ContainsFunc(unscanned, isAccepted) {
			names = append(names, rule.Name)
		}
	}
	return names, nil
}

// Unscanned lists up to MaxUnscanned images that an enforced rule accepts although they have no
// scan result.
func (c *Checker) Unscanned(ctx context.Context) ([]string, error) {
	return c.findAllUnscanned(ctx, unscannedImage.isAcceptedBy)
}

// NeedScan lists up to MaxUnscanned images that an enforced rule refuses because they have no scan
// result. Once a scanner has worked, it has the period grace for each new image.
func (c *Checker) NeedScan(ctx context.Context, grace time.Duration) ([]string, error) {
	return c.findAllUnscanned(ctx, func(i unscannedImage, r *policy.PullRule) bool {
		isOverdue := i.predatesScans || c.opt.Now().Sub(i.pushed) >= grace
		return isOverdue && !i.isAcceptedBy(r)
	})
}

// ScanWarnings counts the images in some repositories that the store's rules refuse for lack of a
// scan result. It is for commands that must not fail for this reason, so an error is a warning too.
func ScanWarnings(ctx context.Context, store *images.Store, repositories []string) []string {
	rules := store.Rules()
	if rules == nil || len(rules.Pull) == 0 {
		return nil
	}
	c := New(store, Options{})
	c.Configure(rules, nil)
	list, err := c.findUnscanned(ctx, c.withSeverity(repositories), math.MaxInt, func(i unscannedImage, r *policy.PullRule) bool { return !i.isAcceptedBy(r) })
	if err != nil {
		return []string{fmt.Sprintf("cannot count the images that need a scan: %v", err)}
	}
	if len(list) == 0 {
		return nil
	}
	return []string{fmt.Sprintf(`scan results are not copied, so run "scan" for this registry; images that pull rules refuse until then: %d`, len(list))}
}

func (c *Checker) findAllUnscanned(ctx context.Context, selects func(unscannedImage, *policy.PullRule) bool) ([]string, error) {
	names, err := c.repositoriesWithSeverity(ctx)
	if err != nil {
		return nil, err
	}
	return c.findUnscanned(ctx, names, MaxUnscanned, selects)
}

// repositoriesWithSeverity returns the repositories in which a rule enforces a severity.
func (c *Checker) repositoriesWithSeverity(ctx context.Context) ([]string, error) {
	if !slices.ContainsFunc(c.config.Load().rules.Pull, func(r policy.PullRule) bool { return enforcesSeverity(&r) }) {
		return nil, nil
	}
	names, _, err := c.images.Repositories(ctx, "", math.MaxInt)
	return c.withSeverity(names), err
}

func (c *Checker) withSeverity(repositories []string) []string {
	return slices.DeleteFunc(slices.Clone(repositories), func(name string) bool { return len(c.severityRules(name)) == 0 })
}

func (c *Checker) severityRules(repository string) []*policy.PullRule {
	return slices.DeleteFunc(c.Rules(repository), func(r *policy.PullRule) bool { return !enforcesSeverity(r) })
}

func enforcesSeverity(r *policy.PullRule) bool { return r.Enforce && r.LimitsSeverity() }

// findUnscanned returns up to limit names of the form REPOSITORY@DIGEST. It calls selects for each
// unscanned image, and each enforced rule that limits its severity and has no exception for it.
func (c *Checker) findUnscanned(ctx context.Context, names []string, limit int, selects func(unscannedImage, *policy.PullRule) bool) (list []string, _ error) {
	repositories, err := c.images.Fingerprints(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, r := range repositories {
		unscanned, err := c.unscannedIn(ctx, r)
		if err != nil {
			return nil, err
		}
		rules := c.severityRules(r.Name)
		for _, i := range unscanned {
			if slices.ContainsFunc(rules, func(rule *policy.PullRule) bool {
				return selects(i, rule) && !c.isExcepted(ctx, rule, r.Name, i.digest)
			}) {
				list = append(list, images.Name(r.Name, "", i.digest))
			}
			if len(list) == limit {
				return list, nil
			}
		}
	}
	return list, nil
}

// unscannedIn returns the unscanned images of a repository. An empty result is cached until the
// repository changes.
func (c *Checker) unscannedIn(ctx context.Context, r images.RepositorySummary) ([]unscannedImage, error) {
	if known, ok := c.scanned.Get(r.Name); ok && known == r.Fingerprint {
		return nil, nil
	}
	manifests, err := c.images.ManifestSet(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	list, complete, err := c.unscannedAmong(ctx, r.Name, slices.Collect(manifests.All()))
	if err == nil && complete && len(list) == 0 {
		c.scanned.Put(r.Name, r.Fingerprint, 1)
	}
	return list, err
}

// unscannedAmong returns the unscanned images among digests. complete is false if a manifest could
// not be examined because it is not stored. That happens during a push, which lists a manifest
// before storing it.
func (c *Checker) unscannedAmong(ctx context.Context, repository string, digests []digest.Digest) (list []unscannedImage, complete bool, err error) {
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
		case isImage(m) && !slices.ContainsFunc(m.Document().Layers, scans.IsEROFS): // No scan would help.
			list = append(list, unscannedImage{d, m.Pushed, predatesScans(m.Arrived(), began)})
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
