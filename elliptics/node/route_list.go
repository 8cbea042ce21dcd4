package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// routeList executes ROUTE_LIST. It returns the addresses of this node and of Config.Peers.
func routeList(r *request) wire.Status {
	addrs := []wire.Addr{r.conn.addr}
	for _, a := range *r.conn.node.peerAddrs.Load() {
		if !r.conn.node.isOwn(a) && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	r.send(packet{hdr: r.nodeAnswer(), body: &wire.RouteList{PerNode: 1, Addrs: addrs}})
	return wire.OK
}

// isOwn reports whether the address belongs to this node. Config.Peers may include the node itself,
// so that all nodes can share one configuration.
func (n *Node) isOwn(a wire.Addr) bool {
	if a == n.addr {
		return true
	}
	ap, _ := a.AddrPort()
	own := n.Addr()
	if n.listener == nil || ap.Port() != own.Port() {
		return false
	}
	if !own.Addr().IsUnspecified() {
		return ap == own
	}
	local, err := net.InterfaceAddrs()
	return err == nil && slices.ContainsFunc(local, func(l net.Addr) bool {
		p, err := netip.ParsePrefix(l.String())
		return err == nil && p.Addr().Unmap() == ap.Addr()
	})
}

const (
	// resolveInterval is how often the names of peers are looked up, and resolveTimeout how long
	// that may take.
	resolveInterval = time.Minute
	resolveTimeout  = 10 * time.Second
)

// parsePeers reads Config.Peers.
func parsePeers(list []string) (peers []wire.Remote, err error) {
	for _, s := range list {
		p, err := wire.ParseRemote(s)
		if err == nil && p.Family == wire.FamilyUnix {
			err = fmt.Errorf("remote %q: other machines cannot connect to a unix socket", s)
		}
		if err != nil {
			return nil, fmt.Errorf("node: peers: %w", err)
		}
		peers = append(peers, p)
	}
	return peers, nil
}

// resolvePeers keeps the addresses of peers up to date, until the node stops.
func (n *Node) resolvePeers(peers []wire.Remote) {
	last := make(map[wire.Remote][]netip.Addr)
	for {
		names := false
		var all []wire.Addr
		for _, p := range peers {
			ip, err := netip.ParseAddr(p.Host)
			if err == nil {
				last[p] = []netip.Addr{ip}
			} else {
				names = true
				if found := n.lookUp(p); len(found) > 0 {
					last[p] = found
				}
			}
			for _, ip := range last[p] {
				all = append(all, wire.AddrFrom(netip.AddrPortFrom(ip, p.Port)))
			}
		}
		n.peerAddrs.Store(&all)
		if !names {
			return
		}
		n.pause(resolveInterval)
		if n.ctx.Err() != nil || n.isStopping() {
			return
		}
	}
}

// lookUp resolves the host name of a peer. On failure, it logs the error and returns nil.
func (n *Node) lookUp(p wire.Remote) []netip.Addr {
	ctx, cancel := context.WithTimeout(n.ctx, resolveTimeout)
	defer cancel()
	network := "ip"
	switch p.Family {
	case wire.FamilyIPv4:
		network = "ip4"
	case wire.FamilyIPv6:
		network = "ip6"
	}
	found, err := net.DefaultResolver.LookupNetIP(ctx, network, p.Host)
	if err != nil && !errors.Is(err, context.Canceled) {
		n.log.Warn("cannot resolve the host name of a peer; will retry", "peer", p.String(), "error", err)
	}
	return found
}

func (n *Node) isStopping() bool {
	select {
	case <-n.stopping:
		return true
	default:
		return false
	}
}
