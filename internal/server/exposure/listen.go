package exposure

import (
	"net"
	"os"
	"slices"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// ReliesOnGuard reports whether the registry is in a container whose port is published only on
// loopback, so that only browsers remain to be guarded against. Unlike "auth: none", that excuses
// no lost logins.
func ReliesOnGuard() bool {
	isSet, _ := strconv.ParseBool(os.Getenv("ELLIPTICS_REGISTRY_GUARD_BROWSERS"))
	return isSet
}

// CheckAddress returns a Refusal unless the registry may listen on an address. It resolves no
// names, so that its answer is the same on every machine.
func CheckAddress(s *config.Settings, network, address string) error {
	if mayListenWithAnyContent(s, network, address) || isPublicCache(s) {
		return nil
	}
	return Refusal("without logins, the registry listens only on loopback, not on " + address +
		`; add logins with "init" or the section auth, or open it to everyone with "auth: none" or REGISTRY_AUTH=none`)
}

func mayListenWithAnyContent(s *config.Settings, network, address string) bool {
	host, _, _ := net.SplitHostPort(address)
	isLocal := network == "unix" || host == "localhost" || net.ParseIP(host).IsLoopback()
	isOpenOnPurpose := s.AuthNone.IsSet() || ReliesOnGuard() || s.DistributionRoot != ""
	return isLocal || s.HasLogins() || isOpenOnPurpose
}

// isPublicCache reports whether the registry accepts no pushes, and fetches only public images.
func isPublicCache(s *config.Settings) bool {
	c := s.Config
	if len(c.Follow) > 0 {
		return false
	}
	if c.Proxy.RemoteURL != "" {
		return len(s.ProxyPrivate()) == 0
	}
	hasPrivate := func(r config.MirroredRegistry) bool { return len(r.Private) > 0 }
	return c.Mirror.Only && !slices.ContainsFunc(c.Mirror.Registries, hasPrivate)
}
