package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// Addresses change when machines are renamed or directories move. Raft cannot replicate a new
// address before a quorum is connected, so members also find each other outside the log: each
// member probes all addresses that it knows, and announces its own address. Once a quorum is
// connected, registerName corrects the membership record.

const (
	// discoveryInterval is how often a member searches for other members that it cannot reach.
	discoveryInterval = time.Second
	// maxAnnounced is the number of addresses, announced by other members, that a member remembers.
	maxAnnounced = 16
)

// discovered holds the addresses that a member has learned from probes and announcements instead of
// from the Raft log.
type discovered struct {
	// addresses holds the discovered address of each member that is missing from the membership, or
	// that does not answer at the address recorded there.
	addresses map[ID]string
	// announced contains the latest addresses that other members have announced as their own.
	// unprobed is true if one of these addresses has not been probed yet.
	announced []string
	unprobed  bool
	// These lists hold the addresses of running members of other clusters that "cluster recover"
	// has separated from this cluster; see Status.Predecessors.
	predecessors, successors, siblings []string
}

// addressOf returns the address at which a member is expected, or "" if it is unknown. The caller
// holds c.mu.
func (c *Cluster) addressOf(id ID) string {
	if address := c.found.addresses[id]; address != "" {
		return address
	}
	if m := c.members.find(id); m != nil {
		return m.Name
	}
	return ""
}

// candidates returns every address at which a member of this cluster might answer.
func (c *Cluster) candidates() []string {
	own := c.identity()
	c.mu.Lock()
	defer c.mu.Unlock()
	list := slices.Concat(c.seeds, own.Others, c.found.announced)
	if own.Name != "" {
		list = append(list, own.Name)
	}
	for _, m := range c.members.Members {
		list = append(list, m.Name)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// runDiscovery probes the known addresses every discoveryInterval, whenever needsDiscovery gives a
// reason to, such as an unreachable member or a missing leader.
func (c *Cluster) runDiscovery() {
	for range loop.Every(c.ctx, discoveryInterval) {
		if c.needsDiscovery() {
			c.discover(c.ctx)
		}
	}
}

func (c *Cluster) needsDiscovery() bool {
	own := c.identity()
	c.mu.Lock()
	defer c.mu.Unlock()
	f := &c.found
	hasNewAddress := f.unprobed
	hasRelatives := len(f.predecessors)+len(f.successors)+len(f.siblings) > 0
	lacksMembership := len(c.members.Members) == 0
	lacksLeader := c.store.Member().Leaderless() > discoveryInterval
	missesPeer := slices.ContainsFunc(c.members.Members, func(m member) bool { return m.ID != own.Member && c.network.Err(uint64(m.ID)) != nil })
	// A peer may be cut off because this member has moved. Discovery then tells it the new address.
	status := c.Watched()
	hasCutOffPeer := status != nil && slices.ContainsFunc(status.Machines, isCutOff)
	// After "cluster recover", a member of the old cluster may come back under a seed's name.
	awaitsSeed := own.Predecessor != 0 && slices.ContainsFunc(c.seeds, func(seed string) bool { return c.members.named(seed) == nil })
	return hasNewAddress || hasRelatives || lacksMembership || lacksLeader || missesPeer || hasCutOffPeer || awaitsSeed
}

// isCutOff reports whether a member answers, but cannot reach the rest of the cluster.
func isCutOff(s State) bool { return s.Error == "" && (s.Isolated || len(s.CannotReach) > 0) }

// discover probes every known address, and exchanges addresses and memberships with the members
// that answer.
func (c *Cluster) discover(ctx context.Context) {
	c.mu.Lock()
	c.found.unprobed = false
	c.mu.Unlock()
	answers := c.probeAll(ctx, c.candidates())
	members, relatives := c.recordAnswers(answers)
	var calls sync.WaitGroup
	defer calls.Wait()
	for _, address := range members {
		calls.Go(func() {
			var r joinResponse
			if err := c.call(ctx, address, membershipPath, nil, &r); err == nil && r.Cluster == c.identity().Cluster {
				c.recordPeerMembership(r.Membership)
			}
		})
	}
	if self := (announcement{Name: c.ownAddress(answers)}); self.Name != "" {
		for _, address := range slices.Concat(members, relatives) {
			// Errors are ignored, because the next discovery round repeats the announcement.
			calls.Go(func() { _, _ = callJSON(ctx, c.prober, address, announcePath, self, &struct{}{}) })
		}
	}
}

// recordAnswers updates c.found with the answers to the probes, and returns the addresses that have
// answered. members has one address for each other member of this cluster. relatives has the
// addresses of machines in other clusters that "cluster recover" has separated from this cluster.
func (c *Cluster) recordAnswers(answers []answer) (members, relatives []string) {
	own := c.identity()
	var predecessors, successors, siblings []string
	reached := map[ID][]string{}
	for _, a := range answers {
		switch {
		case a.err != nil, a.hello.Cluster == 0, a.hello.Member == own.Member:
		case a.hello.Cluster == own.Cluster:
			reached[a.hello.Member] = append(reached[a.hello.Member], a.address)
		case a.hello.Cluster == own.Predecessor:
			predecessors = append(predecessors, a.address)
		case a.hello.Predecessor == own.Cluster:
			successors = append(successors, a.address)
		case own.Predecessor != 0 && a.hello.Predecessor == own.Predecessor:
			siblings = append(siblings, a.address)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.found.predecessors = predecessors
	c.found.successors = successors
	c.found.siblings = siblings
	for id, at := range reached {
		if slices.Contains(c.members.Removed, id) {
			continue
		}
		// Switch to a new address only if the member no longer answers at its known address. If it
		// answers at both, the process at the new address is a clone, and discover must not fetch a
		// membership from it. A clone of a sole voter is a quorum by itself, so it may have written
		// its own address into that membership.
		address := c.addressOf(id)
		if !slices.Contains(at, address) {
			c.log.Info("found a machine of the cluster at a new address", "before", address, "address", at[0])
			address = at[0]
			c.found.addresses[id] = address
			c.network.SetAddress(uint64(id), address)
		}
		members = append(members, address)
	}
	return members, slices.Concat(predecessors, successors, siblings)
}

// recordPeerMembership handles a membership that a peer has sent. Normally it only queues the
// addresses in ms for probing, because the peer may have diverged. But if this member knows no
// membership, because it could not read its own record, it adopts ms provisionally.
func (c *Cluster) recordPeerMembership(ms membership) {
	if c.membership().Version == 0 && ms.find(c.identity().Member) != nil {
		c.setMembership(membership{Version: provisionalVersion, Formed: ms.Formed, Members: ms.Members})
	}
	for _, m := range ms.Members {
		c.recordAnnouncement(m.Name)
	}
}

// recordAnnouncement remembers an address that another member has announced. If no known member has
// that address, it also triggers a discovery round, which probes the address.
func (c *Cluster) recordAnnouncement(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := &c.found
	f.unprobed = f.unprobed || c.members.named(address) == nil && !slices.Contains(slices.Collect(maps.Values(f.addresses)), address)
	if !slices.Contains(f.announced, address) {
		f.announced = append(f.announced, address)
		f.announced = f.announced[max(0, len(f.announced)-maxAnnounced):]
	}
}

// ownAddress returns the seed address at which this process has answered its own probe, or "" if
// there is no such seed. If there are several, it prefers the address that is recorded in the
// membership.
func (c *Cluster) ownAddress(answers []answer) (address string) {
	for _, a := range answers {
		if a.err == nil && a.process == c.process && slices.Contains(c.seeds, a.address) && (address == "" || a.address == c.identity().Name) {
			address = a.address
		}
	}
	return address
}

// registerName stores this member's current address in the membership record, if the record has a
// different one. It retries until it succeeds or the member is closed.
func (c *Cluster) registerName() {
	for {
		ctx, cancel := context.WithTimeout(c.ctx, changeTimeout)
		name := c.ownAddress(c.probeAll(ctx, c.seeds))
		err := c.changeMembership(ctx, func(ms *membership) error {
			m := ms.find(c.identity().Member)
			if name == "" || m == nil || m.Name == name {
				return errUnchanged
			}
			c.log.Info("this machine has a new address", "before", m.Name, "address", name)
			m.Name = name
			return nil
		})
		cancel()
		if err == nil || errors.Is(err, errUnchanged) || sleep.For(c.ctx, time.Second) != nil {
			return
		}
	}
}
