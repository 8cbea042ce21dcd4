package exposure

import (
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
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

// Admit returns a Refusal if a command would add images that the cache could never serve.
func (u Upstreams) Admit(repository string) error {
	isItsUpstream := func(name string) bool { return strings.HasPrefix(repository, name+"/") }
	if len(u) == 0 || slices.ContainsFunc(u, isItsUpstream) {
		return nil
	}
	return Refusal(fmt.Sprintf("without logins, this cache would hide %q, which belongs to none of its upstreams; "+
		`use another registry, or first start this one with logins or "auth: none"`, repository))
}
