package server

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
)

// runningOptions returns the options for the HTTP endpoints through which clients report which
// images are running in an environment.
func (s *Server) runningOptions(parts hostParts) web.RunningOptions {
	opt := web.RunningOptions{Store: s.host.store, Hosts: slices.Concat(s.config.HTTP.TLS.LetsEncrypt.Hosts, s.settings.Storage.Hosts)}
	if parts.url != nil {
		opt.Hosts = append(opt.Hosts, parts.url.Host)
	}
	if s.host.registries != nil || s.host.proxy != nil {
		opt.Mirrored = s.host.mirroredRepository
	}
	if s.storage.Cluster != nil {
		opt.MixedVersions = func(ctx context.Context) bool {
			problems, _ := s.storage.Cluster.Check(ctx, cluster.Report{Version: s.version}, false)
			return slices.ContainsFunc(problems, cluster.IsAboutVersions)
		}
	}
	return opt
}

// mirroredRepository returns the name under which the pull-through cache stores a repository, or ""
// if the repository is not mirrored. For example, the upstream "docker.io" and the path "alpine"
// yield "docker.io/library/alpine". If upstream is empty, path is resolved like the repository name
// in a pull from this registry.
func (h *host) mirroredRepository(ctx context.Context, upstream, path string) string {
	if h.proxy != nil {
		if _, isUpstream := h.proxy.Namespace(ctx, upstream); upstream != "" && !isUpstream {
			return ""
		}
		name, _ := h.proxy.Mirrored(path) // never fails
		return name
	}
	known := h.registries != nil
	if known && upstream != "" {
		ctx, known = h.registries.Namespace(ctx, upstream)
	}
	if !known {
		return ""
	}
	name, _ := h.registries.Mirrored(h.registries.FullName(ctx, path)) // "" unless it is mirrored
	return name
}

// runningProblems reports the problems of the list of running images, and the running images whose
// next pull would fail.
func (s *Server) runningProblems(ctx context.Context) ([]problem.Problem, error) {
	l, err := running.Read(ctx, s.host.store)
	if err != nil {
		return nil, err
	}
	list := l.Problems()
	if l.Damaged() || l.Empty() {
		return list, nil
	}
	var pushed, mirrored []running.Image
	for _, image := range l.All() {
		if s.host.mirroredRepository(ctx, "", image.Repository) == "" {
			pushed = append(pushed, image)
		} else {
			mirrored = append(mirrored, image)
		}
	}
	missing, err := l.MissingProblems(ctx, pushed)
	if err != nil {
		return nil, err
	}
	var cache mirror.Prober = s.host.registries
	if s.host.proxy != nil {
		cache = s.host.proxy
	}
	unavailable, err := mirror.RunningProblems(ctx, cache, l, mirrored)
	if err != nil {
		return nil, err
	}
	// Pull rules do not refuse mirrored images.
	refused, err := s.host.pullRules.RunningProblems(ctx, pushed)
	return slices.Concat(list, missing, unavailable, refused), err
}

// countEnvironments returns the number of environments that run a tag or a manifest.
func (h *host) countEnvironments(ctx context.Context, repository, tag string, d digest.Digest) (int, error) {
	l, err := running.Read(ctx, h.store)
	if err != nil {
		return 0, err
	}
	environments, err := l.Affected(ctx, repository, []string{tag}, d)
	return len(environments), err
}
