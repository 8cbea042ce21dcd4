package registry

import (
	"fmt"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// MirrorOperator returns the operator for the routes that block and release mirrored images.
func (h *Registry) MirrorOperator() mirroradmin.Operator {
	var cache mirror.Cache
	switch {
	case h.Proxy != nil:
		cache = h.Proxy
	case h.Mirrors != nil:
		cache = h.Mirrors
	}
	return operators.Mirror(h.Settings, h.Images, cache)
}

// openMirror returns the store that the API serves: the image store itself, or a pull-through cache
// on top of it.
func (h *Registry) openMirror(s *config.Settings, parts Parts, opened *backend.Storage, log *slog.Logger) (api.ImageStore, error) {
	c := s.Config
	if c.Proxy.RemoteURL != "" {
		opt := options.Proxy(s, log)
		opt.Machine = opened.Machine()
		opt.Rules = h.PullRules
		m, err := mirror.New(h.Images, opt)
		if err != nil {
			return nil, err
		}
		m.StartMarking()
		h.Proxy = m
		h.HidesCached = m.Withholds
		h.MirrorStats, h.closers = m.Stats, append(h.closers, m.Close)
		return m, nil
	}
	if len(c.Mirror.Registries) == 0 {
		return h.Images, nil
	}
	if !options.ReadOnly(c) {
		limits := options.Cache(c)
		limits.Disk = func() mirrorcache.Disk { return spaceForPushes(opened) }
		limits.IsOnlyWriter = c.Mirror.Only
		limits.IsPaused = h.Collector.Clock().IsPaused
		h.Cache = mirrorcache.New(h.Images, limits)
	}
	var own []string
	if parts.publicURL != nil {
		own = append(own, parts.publicURL.Host)
	}
	upstreams := options.MirroredRegistries(c, h.Cache, log)
	for i := range upstreams {
		upstreams[i].Machine = opened.Machine()
		upstreams[i].Rules = h.PullRules
	}
	m, err := mirror.NewRegistries(h.Images, upstreams, own...)
	if err != nil {
		return nil, fmt.Errorf("mirror.registries: %w", err)
	}
	m.SuggestPrefix = c.Mirror.Only
	if len(parts.PublicCache) > 0 {
		m.HidePushed()
	}
	m.StartMarking()
	h.Mirrors = m
	h.HidesCached = m.Withholds
	h.MirrorStats, h.closers = m.Stats, append(h.closers, m.Close, h.Cache.Start())
	if c.Mirror.HasDelay() {
		h.Waiting = m.Waiting
	}
	if options.ReadOnly(c) {
		return m, nil
	}
	m.Poll()
	if err := m.Prefetch(parts.prefetched); err != nil {
		return nil, fmt.Errorf("mirror.images: %w", err)
	}
	return m, nil
}
