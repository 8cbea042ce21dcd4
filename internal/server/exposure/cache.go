package exposure

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Cache checks the store of a registry that may listen beyond loopback only because it is a public
// cache. The same store may have accepted pushes before.
type Cache struct {
	upstreams []config.MirroredRegistry
	images    *images.Store
	hasPassed atomic.Bool
}

// NewCache returns the check for a registry that listens on addr. It does no I/O.
func NewCache(s *config.Settings, addr net.Addr, store *images.Store) *Cache {
	c := &Cache{upstreams: s.Config.Mirror.Registries, images: store}
	c.hasPassed.Store(!s.Config.Mirror.Only || mayListenWithAnyContent(s, addr.Network(), addr.String()))
	return c
}

// Check returns a Refusal if the store has a repository that belongs to no upstream. Once it has
// succeeded, it does no more I/O.
func (c *Cache) Check(ctx context.Context) error {
	if c.hasPassed.Load() {
		return nil
	}
	names, _, err := c.images.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return err
	}
	for _, name := range names {
		isItsUpstream := func(r config.MirroredRegistry) bool { return strings.HasPrefix(name, r.Name+"/") }
		if !slices.ContainsFunc(c.upstreams, isItsUpstream) {
			return Refusal(fmt.Sprintf("without logins, this cache would publish %q, which belongs to none of its upstreams; "+
				"use another data directory, remove that repository, or set REGISTRY_AUTH=none", name))
		}
	}
	c.hasPassed.Store(true)
	return nil
}
