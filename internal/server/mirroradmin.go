package server

import (
	"fmt"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// mirrorOperator returns the operator for the routes that block and release mirrored images.
func (h *host) mirrorOperator() mirroradmin.Operator {
	operator := mirroradmin.Operator{Store: h.store, Await: mirror.AwaitBlocks}
	switch {
	case h.proxy != nil:
		operator.Cache = h.proxy
	case h.registries != nil:
		operator.Cache = h.registries
	}
	if h.waiting != nil {
		operator.Delayed = h.registries
	}
	return operator
}

// openMirror returns the store that the API serves: the image store itself, or a pull-through cache
// on top of it.
func (h *host) openMirror(c *config.Config, parts hostParts, opened *backend.Storage, log *slog.Logger) (api.ImageStore, error) {
	if c.Proxy.RemoteURL != "" {
		m, err := mirror.New(h.store, options.Proxy(c, log))
		if err != nil {
			return nil, err
		}
		h.proxy = m
		h.mirror, h.closers = m.Stats, append(h.closers, m.Close)
		return m, nil
	}
	if len(c.Mirror.Registries) == 0 {
		return h.store, nil
	}
	if !options.ReadOnly(c) {
		limits := options.Cache(c)
		limits.Lacks = func() int64 { return spaceForPushes(opened) }
		h.cache = mirrorcache.New(h.store, limits)
	}
	var own []string
	if parts.url != nil {
		own = append(own, parts.url.Host)
	}
	m, err := mirror.NewRegistries(h.store, options.MirroredRegistries(c, h.cache, log), own...)
	if err != nil {
		return nil, fmt.Errorf("mirror.registries: %w", err)
	}
	h.registries = m
	h.mirror, h.closers = m.Stats, append(h.closers, m.Close, h.cache.Start())
	if c.Mirror.HasDelay() {
		h.waiting = m.Waiting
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
