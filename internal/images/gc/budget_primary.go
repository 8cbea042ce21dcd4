package gc

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// protectPrimary marks the newest primary content among the matching tags. The repository's last
// push is often only a build cache.
func (r *repositoryScan) protectPrimary(ctx context.Context) error {
	var candidates, unrepaired []*sizedManifest
	for _, m := range r.matched {
		if !m.hasMatchingTag() || m.tagged.Sub(r.now) >= format.MaxAhead {
			continue
		}
		candidates = append(candidates, m)
		if !format.IsRepaired(m.tagged) {
			unrepaired = append(unrepaired, m)
		}
	}
	r.protectNewestPrimary(ctx, candidates)
	if len(unrepaired) < len(candidates) { // A repaired time is only an upper bound.
		r.protectNewestPrimary(ctx, unrepaired)
	}
	return ctx.Err()
}

// protectNewestPrimary also marks the newer candidates whose role is undecided. Of unknown
// artifacts, it marks one of each type, so that a budget still limits a repository full of them.
func (r *repositoryScan) protectNewestPrimary(ctx context.Context, candidates []*sizedManifest) {
	slices.SortStableFunc(candidates, func(a, b *sizedManifest) int { return a.tagged.Compare(b.tagged) })
	keptTypes := make(map[string]bool)
	for _, m := range slices.Backward(candidates) {
		role := m.traits.Role(func() (map[string]string, error) { return r.configLabels(ctx, r.repository, m.traits.Config) })
		if role == label.Auxiliary || keptTypes[m.traits.ArtifactType] {
			continue
		}
		m.isProtected = true
		if role == label.Primary {
			return
		}
		if m.traits.Label == label.Artifact {
			keptTypes[m.traits.ArtifactType] = true
		}
	}
}

const maxConfigBytes = 4 << 20

var errConfigTooLarge = errors.New("the image's configuration is too large")

func (c *Collector) configLabels(ctx context.Context, repository string, config digest.Digest) (map[string]string, error) {
	blob, err := c.images.Blob(ctx, repository, config)
	if _, isPlanned := c.plannedBlobs[config]; isPlanned && err != nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if blob.Size > maxConfigBytes {
		return nil, errConfigTooLarge
	}
	reader := blob.Reader(ctx, 0, blob.Size)
	defer reader.Close()
	content, err := io.ReadAll(reader)
	if err != nil {
		return nil, err
	}
	var image struct {
		Config struct{ Labels map[string]string }
	}
	_ = json.Unmarshal(content, &image) // An invalid configuration has no labels.
	return image.Config.Labels, nil
}
