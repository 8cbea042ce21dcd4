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
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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

// Cache checks the content of a store whose role may have changed. A public cache may have accepted
// pushes before, and a registry without upstreams may have cached private repositories.
type Cache struct {
	upstreams Upstreams
	access    *policy.Access // the rules at the start
	// mayBeFormer is false for a cache, which withholds formerly private repositories itself, and
	// in place of Distribution, whose users expect them to be served.
	mayBeFormer bool
	images      *images.Store
	hasPassed   atomic.Bool
}

// NewCache returns the check for a registry that listens on addr. It does no I/O.
func NewCache(s *config.Settings, addr net.Addr, store *images.Store) *Cache {
	isCache := s.Config.Proxy.RemoteURL != "" || len(s.Config.Mirror.Registries) > 0
	return &Cache{
		upstreams:   PublicUpstreams(s, addr.Network(), addr.String()),
		access:      s.Policy.Access,
		mayBeFormer: !isCache && s.DistributionRoot == "",
		images:      store,
	}
}

// Check returns a Refusal if the registry would publish a repository that may be private. Once it
// has succeeded, it does no more I/O.
func (c *Cache) Check(ctx context.Context) error {
	if c.hasPassed.Load() {
		return nil
	}
	if err := c.checkPushed(ctx); err != nil {
		return err
	}
	if err := c.CheckAccess(ctx, c.access); err != nil {
		return err
	}
	c.hasPassed.Store(true)
	return nil
}

// checkPushed refuses a repository that belongs to no upstream.
func (c *Cache) checkPushed(ctx context.Context) error {
	if len(c.upstreams) == 0 {
		return nil
	}
	names, _, err := c.images.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(names, c.upstreams.excludes); i >= 0 {
		return Refusal(fmt.Sprintf(wouldPublish+"use another data directory, remove that repository, or set REGISTRY_AUTH=none", names[i]))
	}
	return nil
}

// CheckAccess refuses rules whose wildcard opens a formerly private repository to everyone.
// It reads what is left of damaged lists, because damage must not stop the whole registry.
func (c *Cache) CheckAccess(ctx context.Context, access *policy.Access) error {
	if !c.mayBeFormer || !access.NamesAnonymous() {
		return nil
	}
	marks, err := c.images.Records().SalvageList(ctx, db.PrivateList)
	if err != nil {
		return err
	}
	if marks.Empty() {
		return nil
	}
	catalog, err := c.images.Records().SalvageList(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	for mark := range marks.All() {
		if catalog.Has(mark.Name) && access.OpensByWildcard(mark.Name) {
			return Refusal(fmt.Sprintf(`without its upstream, "anonymous" could pull %q, which was cached as private; `+
				"remove that repository, narrow the rule, or add the exact name to the rule", mark.Name))
		}
	}
	return nil
}
