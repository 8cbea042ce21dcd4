package registry

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// MirroredRepository returns the name under which the pull-through cache stores a repository, or ""
// if the repository is not mirrored. For example, the upstream "docker.io" and the path "alpine"
// yield "docker.io/library/alpine". If upstream is empty, path is resolved like the repository name
// in a pull from this registry.
func (h *Registry) MirroredRepository(ctx context.Context, upstream, path string) string {
	if h.Proxy != nil {
		if _, isUpstream := h.Proxy.Namespace(ctx, upstream); upstream != "" && !isUpstream {
			return ""
		}
		name, _ := h.Proxy.Mirrored(path) // never fails
		return name
	}
	known := h.Mirrors != nil
	if known && upstream != "" {
		ctx, known = h.Mirrors.Namespace(ctx, upstream)
	}
	if !known {
		return ""
	}
	name, _ := h.Mirrors.Mirrored(h.Mirrors.FullName(ctx, path)) // "" unless it is mirrored
	return name
}

// countEnvironments returns the number of environments that run a tag or a manifest.
func (h *Registry) countEnvironments(ctx context.Context, repository, tag string, d digest.Digest) (int, error) {
	l, err := running.Read(ctx, h.Images)
	if err != nil {
		return 0, err
	}
	environments, err := l.Affected(ctx, repository, []string{tag}, d)
	return len(environments), err
}
