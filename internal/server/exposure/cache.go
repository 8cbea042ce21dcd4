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

// Upstreams names the upstreams of a registry that may listen beyond loopback only because it is a
// public cache. It is empty for any other registry.
type Upstreams []string

// PublicUpstreams returns the Upstreams of a registry that listens on an address.
func PublicUpstreams(s *config.Settings, network, address string) (names Upstreams) {
	if !s.Config.Mirror.Only || mayListenWithAnyContent(s, network, address) {
		return nil
	}
	for _, r := range s.Config.Mirror.Registries {
		names = append(names, r.Name)
	}
	return names
}

func (u Upstreams) excludes(repository string) bool {
	isItsUpstream := func(name string) bool { return strings.HasPrefix(repository, name+"/") }
	return len(u) > 0 && !slices.ContainsFunc(u, isItsUpstream)
}

const wouldPublish = "without logins, this cache would publish %q, which belongs to none of its upstreams; "

// Admit returns a Refusal if a command must not add images to a repository.
func (u Upstreams) Admit(repository string) error {
	if !u.excludes(repository) {
		return nil
	}
	return Refusal(fmt.Sprintf(wouldPublish+`use another registry, or first start this one with logins or "auth: none"`, repository))
}

// Cache checks the store of a public cache, which may have accepted pushes before.
type Cache struct {
	upstreams Upstreams
	images    *images.Store
	hasPassed atomic.Bool
}

// NewCache returns the check for a registry that listens on addr. It does no I/O.
func NewCache(s *config.Settings, addr net.Addr, store *images.Store) *Cache {
	c := &Cache{upstreams: PublicUpstreams(s, addr.Network(), addr.String()), images: store}
	c.hasPassed.Store(len(c.upstreams) == 0)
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
	if i := slices.IndexFunc(names, c.upstreams.excludes); i >= 0 {
		return Refusal(fmt.Sprintf(wouldPublish+"use another data directory, remove that repository, or set REGISTRY_AUTH=none", names[i]))
	}
	c.hasPassed.Store(true)
	return nil
}
