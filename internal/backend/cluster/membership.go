package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// membershipKey is the name of the metadata record that holds the membership.
	membershipKey = "cluster:members"
	// maxRemoved is the maximum number of IDs in membership.Removed.
	maxRemoved = 1000
	// provisionalVersion is the version of a membership that was copied from a peer because the
	// local membership record was unreadable. The record of a cluster with several members always
	// has a higher version, so it replaces the copy as soon as it is readable again.
	provisionalVersion = 1
	// followInterval is how often a member reads the membership record.
	followInterval = 200 * time.Millisecond
	// changeTimeout limits how long one attempt to read or change the membership record may take.
	changeTimeout = 10 * time.Second
)

// errUnchanged is returned by a callback of changeMembership that finds nothing to change, so that
// the membership is not written.
var errUnchanged = errors.New("the membership needs no change")

// membership is the desired set of members, with their addresses. The leader changes Raft's
// configuration to match it.
type membership struct {
	Version uint64 `json:"version"` // increases with each change
	// Formed means that all seeds of the bootstrap member have joined, so the cluster accepts
	// requests.
	Formed  bool     `json:"formed,omitempty"`
	Members []member `json:"members"`
	Removed []ID     `json:"removed,omitempty"` // the most recently removed members; their requests are refused
}

type member struct {
	ID   ID     `json:"id"`
	Name string `json:"name"` // host:port
	// Leaving means that the removal of the member was requested.
	Leaving bool `json:"leaving,omitempty"`
	// Draining means that the member is leaving and that the cluster no longer needs it. The
	// member's health check fails, so that load balancers stop sending requests to it.
	Draining bool `json:"draining,omitempty"`
}

func parseMembership(b []byte) (ms membership, err error) {
	if len(b) > 0 {
		err = json.Unmarshal(b, &ms)
	}
	return ms, err
}

// hasUnknownFields reports whether a stored membership has fields that a newer release has added.
// The caller must have checked that parseMembership accepts the data.
func hasUnknownFields(b []byte) bool {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return len(b) > 0 && d.Decode(new(membership)) != nil
}

// find returns the member with the given ID, or nil.
func (ms *membership) find(id ID) *member {
	if i := slices.IndexFunc(ms.Members, func(m member) bool { return m.ID == id }); i >= 0 {
		return &ms.Members[i]
	}
	return nil
}

// named returns the member that has the given address and is not leaving, or nil if there is none.
func (ms *membership) named(address string) *member {
	if i := slices.IndexFunc(ms.Members, func(m member) bool { return m.Name == address && !m.Leaving }); i >= 0 {
		return &ms.Members[i]
	}
	return nil
}

// remove drops a member permanently.
func (ms *membership) remove(id ID) {
	ms.Members = slices.DeleteFunc(ms.Members, func(m member) bool { return m.ID == id })
	if !slices.Contains(ms.Removed, id) {
		ms.Removed = append(ms.Removed, id)
	}
	ms.Removed = ms.Removed[max(0, len(ms.Removed)-maxRemoved):]
}

// staying returns the number of members that are not leaving.
func (ms *membership) staying() (n int) {
	for _, m := range ms.Members {
		if !m.Leaving {
			n++
		}
	}
	return n
}

// membership returns the newest membership that this member knows. The caller must not change it.
func (c *Cluster) membership() membership {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.members
}

// memberIDs returns the IDs in the newest known membership. It implements
// replicated.Config.Members.
func (c *Cluster) memberIDs() (ids []uint64) {
	for _, m := range c.membership().Members {
		ids = append(ids, uint64(m.ID))
	}
	return ids
}

// pendingRemoval implements replicated.Config.Removal. It describes the removal that is in progress
// if other members are leaving. It returns the zero Removal if no member is leaving, or if this
// member is leaving too.
func (c *Cluster) pendingRemoval(ctx context.Context) replicated.Removal {
	// Prefer the stored membership record, because the copy in memory is refreshed only every
	// followInterval.
	ms := c.membership()
	if b, err := c.store.Metadata(ctx, membershipKey); err == nil {
		if stored, err := parseMembership(b); err == nil {
			ms = stored
		}
	}
	if own := ms.find(c.identity().Member); own == nil || own.Leaving || ms.staying() == len(ms.Members) {
		return replicated.Removal{}
	}
	return replicated.Removal{Version: ms.Version, Remaining: ms.staying()}
}

// followMembership periodically reads the local membership record, and adopts newer versions.
//
// If the record is damaged, it must be repaired from a peer. The peers' addresses are stored in
// that same record, so the repair relies on runDiscovery to find them.
func (c *Cluster) followMembership() {
	for range loop.Every(c.ctx, followInterval) {
		if c.identity().Replaces != 0 {
			continue // this member is rejoining, so its local record belongs to a discarded history
		}
		ctx, cancel := context.WithTimeout(c.ctx, changeTimeout)
		b, err := c.store.Metadata(ctx, membershipKey)
		cancel()
		if ms, bad := parseMembership(b); err == nil && bad == nil {
			c.setMembership(ms)
		}
	}
}

// setMembership adopts a membership if it is newer than the membership that this member knows.
func (c *Cluster) setMembership(ms membership) {
	own := c.identity().Member
	old, newer := c.swapMembership(ms, own)
	if !newer {
		return
	}
	if ms.find(own) == nil {
		if old.find(own) != nil {
			c.log.Error("this machine was removed from the cluster; switch it off, or run cluster rejoin --export DIRECTORY to add it again")
		}
		return
	}
	err := c.updateIdentity(func(id *identity) {
		id.Others = nil
		// Call c.membership again, because the current membership may be newer than ms by now.
		for _, m := range c.membership().Members {
			if m.ID == own {
				id.Name = m.Name
			} else {
				id.Others = append(id.Others, m.Name)
			}
		}
	})
	if err != nil {
		c.log.Warn("cannot save the addresses of the other machines", "error", err)
	}
}

// swapMembership replaces the known membership with ms if ms is newer. In that case, it also gives
// the members' addresses to c.network, which sends the Raft messages.
func (c *Cluster) swapMembership(ms membership, own ID) (old membership, newer bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old = c.members
	if ms.Version <= old.Version {
		return old, false
	}
	c.members = ms
	for id := range c.found.addresses {
		if was, m := old.find(id), ms.find(id); m == nil {
			delete(c.found.addresses, id)
			c.network.SetAddress(uint64(id), "")
		} else if was == nil || m.Name != was.Name {
			delete(c.found.addresses, id)
		}
	}
	for _, was := range old.Members {
		if ms.find(was.ID) == nil {
			delete(c.processes, was.ID)
			delete(c.latency, was.ID)
			delete(c.witnessed, was.ID)
			c.network.SetAddress(uint64(was.ID), "")
		}
	}
	for _, m := range ms.Members {
		if m.ID != own {
			c.network.SetAddress(uint64(m.ID), c.addressOf(m.ID))
		}
	}
	return old, true
}

// readMembership returns the committed membership and its stored form. If the record is damaged on
// every member, readMembership first rewrites it.
func (c *Cluster) readMembership(ctx context.Context) (ms membership, stored []byte, err error) {
	if err := c.store.Member().ReadBarrier(ctx); err != nil {
		return ms, nil, err
	}
	if stored, err = c.store.Metadata(ctx, membershipKey); kv.IsLost(err) {
		stored, err = c.rewriteMembership(ctx, err)
	}
	if err != nil {
		return ms, nil, err
	}
	if ms, err = parseMembership(stored); err == nil {
		c.setMembership(ms)
	}
	return ms, stored, err
}

// rewriteMembership replaces a lost membership record with the copy in memory. A cluster of one
// member can rebuild the record even without such a copy.
func (c *Cluster) rewriteMembership(ctx context.Context, lost error) ([]byte, error) {
	ms, own := c.membership(), c.identity()
	if ms.Version == 0 {
		if !c.isOnlyVoter() || len(c.store.Member().Status().Learners) > 0 {
			return nil, lost
		}
		ms = membership{Formed: true, Members: []member{{ID: own.Member, Name: own.Name}}}
	}
	c.log.Warn("the record with the members of the cluster is damaged on every machine; rewriting it")
	// Derive the new version from the clock, so that it is higher than the version of the lost
	// record, which this member may not know.
	ms.Version = max(ms.Version+1, uint64(time.Now().UnixNano()))
	b, err := json.Marshal(ms)
	if err != nil {
		return nil, err
	}
	return b, c.store.OverwriteMetadata(ctx, membershipKey, b)
}

// changeMembership applies change to the membership, and stores the result by compare-and-swap.
// After a conflict with a concurrent update, it rereads the membership and calls change again.
func (c *Cluster) changeMembership(ctx context.Context, change func(*membership) error) error {
	for {
		ms, old, err := c.readMembership(ctx)
		if err != nil {
			return err
		}
		ms.Members, ms.Removed = slices.Clone(ms.Members), slices.Clone(ms.Removed)
		if err := change(&ms); err != nil {
			return err
		}
		// Refuse the change if a newer release has added fields to the record, because rewriting
		// the record would drop them.
		if hasUnknownFields(old) {
			return fmt.Errorf("the membership was %w", consensus.ErrUnknownFormat)
		}
		ms.Version++
		b, err := json.Marshal(ms)
		if err != nil {
			return err
		}
		if err = c.store.ReplaceMetadata(ctx, membershipKey, old, b); err == nil {
			c.setMembership(ms)
		}
		if !errors.Is(err, replicated.ErrChanged) {
			return err
		}
	}
}

// add handles a join request by adding the sender to the membership. The sender may replace
// existing members, which add marks as leaving. A rejoining sender replaces its own previous ID.
// Any sender replaces a stopped member that has the same name.
func (c *Cluster) add(ctx context.Context, j joinRequest) error {
	ms := c.membership()
	switch {
	case j.Member == 0:
		return errors.New("the request names no member")
	case len(ms.Members) == 0 || len(ms.Members) == 1 && ms.Members[0].ID == j.Member:
		return errStarting // this member knows no member but the sender yet, so its response would be useless
	case c.store.Member().Err() != nil, c.store.Member().Leaderless() > callTimeout:
		return errors.New("the machine has no quorum; run \"cluster status\" on that machine")
	}
	if old := ms.named(j.Name); old != nil && old.ID != j.Member && old.ID != j.Replaces {
		c.mu.Lock()
		address := c.addressOf(old.ID)
		c.mu.Unlock()
		if a := c.probe(ctx, address); a.err == nil && a.hello.Member == old.ID {
			return fmt.Errorf("%s is already a member, and it is running", quote(j.Name))
		}
	}
	err := c.changeMembership(ctx, func(ms *membership) error {
		if ms.find(j.Member) != nil {
			return errUnchanged
		}
		if slices.Contains(ms.Removed, j.Member) {
			return errRemoved
		}
		for _, old := range []*member{ms.find(j.Replaces), ms.named(j.Name)} {
			if old != nil {
				old.Leaving = true
			}
		}
		ms.Members = append(ms.Members, member{ID: j.Member, Name: j.Name})
		return nil
	})
	if errors.Is(err, errUnchanged) {
		return nil
	}
	return err
}
