package cli

import (
	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// NodeName returns the spelling of an address under which the client knows the node. It accepts
// every form that --remote does, and returns an invalid address unchanged.
func NodeName(nodes []elliptics.RemoteStatus, address string) string {
	wanted, err := wire.ParseRemote(address)
	if err != nil {
		return address
	}
	name := wanted.String()
	for _, n := range nodes {
		known, _ := wire.ParseRemote(n.Address) // The client has only valid addresses.
		if known == wanted {
			return n.Address
		}
		// A host name without a family stands for both IPv4 and IPv6.
		isAnyFamily := known.Family == 0 || wanted.Family == 0
		if isAnyFamily && known.Host == wanted.Host && known.Port == wanted.Port {
			name = n.Address
		}
	}
	return name
}
