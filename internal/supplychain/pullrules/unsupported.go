package pullrules

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// A rule that limits the severity refuses an image whose system the scanner calls unsupported. It
// tolerates the images that were pushed before the registry's first report with a system, because
// they have passed until then, and may be running.

// checkSystem returns the failure for an image with an unsupported system.
func (k *check) checkSystem(ctx context.Context, p platform, result scans.Result) (f failure, failed bool) {
	if !result.Summary.IsUnsupported() {
		return failure{}, false
	}
	began, err := k.scans.CoverageBegan(ctx)
	if err != nil {
		return failure{err: err}, true
	}
	system := "an unknown system"
	if name := result.Summary.System.Name; name != "" {
		system = "the system " + name
	}
	f.reason = p.noun() + " has " + system + ", which the scanner does not support, so its system packages were not checked"
	return f, !predatesScans(p.arrived, began)
}

// Unsupported lists up to MaxUnscanned images with an unsupported system that an enforced rule
// accepts only because of their age.
func (c *Checker) Unsupported(ctx context.Context) (list []string, _ error) {
	names, err := c.repositoriesWithSeverity(ctx)
	if err != nil {
		return nil, err
	}
	repositories, err := c.scanChanges.Fingerprints(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, r := range repositories {
		tolerated, err := c.toleratedIn(ctx, r)
		if err != nil {
			return nil, err
		}
		for _, d := range tolerated {
			for _, rule := range c.severityRules(r.Name) {
				if !c.isExcepted(ctx, rule, r.Name, d) {
					list = append(list, images.Name(r.Name, "", d))
					break
				}
			}
			if len(list) == MaxUnscanned {
				return list, nil
			}
		}
	}
	return list, nil
}

// toleratedIn returns a repository's old images with an unsupported system. The result is cached
// until the repository or one of its scans changes.
func (c *Checker) toleratedIn(ctx context.Context, r images.RepositorySummary) (tolerated []digest.Digest, _ error) {
	if known, ok := c.tolerated.Get(r.Name); ok && known.fingerprint == r.Fingerprint {
		return known.digests, nil
	}
	began, err := c.scans.CoverageBegan(ctx)
	if err != nil {
		return nil, err
	}
	manifests, err := c.images.ManifestSet(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	digests := slices.Collect(manifests.All())
	results, err := c.scans.Results(ctx, r.Name, digests...)
	if err != nil {
		return nil, err
	}
	for i, d := range digests {
		if !results[i].Summary.IsUnsupported() {
			continue
		}
		switch m, err := c.images.Manifest(ctx, r.Name, d); {
		case errors.Is(err, images.ErrManifestUnknown):
		case err != nil:
			return nil, err
		case predatesScans(m.Arrived(), began):
			tolerated = append(tolerated, d)
		}
	}
	c.tolerated.Put(r.Name, toleratedImages{r.Fingerprint, tolerated}, 1+len(tolerated))
	return tolerated, nil
}

type toleratedImages struct {
	fingerprint string // of the repository and its scans
	digests     []digest.Digest
}
