package cluster

import (
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// watchInterval is how often a member asks all members for their state.
const watchInterval = 2 * time.Second

// Watched returns the status that this member has last collected in the background, which is a few
// seconds old. It sends no request. It returns nil until the first status has been collected.
func (c *Cluster) Watched() *Status { return c.watched.Load() }

// watch periodically collects the status that Watched returns, and reacts to changes in that
// status.
func (c *Cluster) watch() {
	for old := new(Status); ; {
		c.store.RetryRefused(c.ctx)
		requested := c.cfg.now()
		now := c.Status(c.ctx)
		if c.ctx.Err() != nil {
			return
		}
		c.watched.Store(&now)
		refusal := c.checkClock(&now, requested)
		// A clone must refuse writes explicitly. Raft would not stop the clone of a sole voter,
		// because that clone is a quorum by itself.
		if now.Clone {
			refusal = errors.New("this machine refuses writes because it is a clone of a running member; switch it off")
		}
		c.store.Refuse(refusal)
		c.logChanges(old, &now)
		c.dropRejoinRequest(&now)
		if reachabilityChanged(old, &now) {
			c.store.Backfill()
		}
		old = &now
		if sleep.For(c.ctx, watchInterval) != nil {
			return
		}
	}
}

// reachabilityChanged reports whether a peer has become unreachable or has returned. In both cases,
// this member must compare its chunks with the other members again:
//
//   - An unreachable peer may have written chunks that never arrived here, and it can no longer
//     notify this member of them.
//   - A peer that has returned may have chunks that the previous comparison could not see.
func reachabilityChanged(old, now *Status) bool {
	for _, m := range now.Machines {
		if was := old.find(m.ID); was != nil && (was.Error == "") != (m.Error == "") {
			return true
		}
	}
	return false
}

func (c *Cluster) logChanges(old, now *Status) {
	if now.Removed || now.Clone {
		if !old.Removed && !old.Clone {
			c.log.Error(now.Advice())
		}
		return
	}
	if now.IsSplit() && !old.IsSplit() {
		c.log.Error("the cluster is split into two registries", "next", now.Next.Text)
	}
	for _, m := range now.Machines {
		was := old.find(m.ID)
		known := was != nil
		if !known {
			was = new(State)
		}
		switch {
		case m.Leaving:
		case m.Diverged && !was.Diverged:
			c.log.Error("a machine has diverged from the cluster", "name", m.Name, "error", m.Error, "next", now.Advice())
		case m.diskFails() && !m.Full && !was.diskFails():
			c.log.Error("the disk of a machine of the cluster is failing", "name", m.Name, "state", m.String(), "next", now.Advice())
		case m.isUnreachable() && !was.isUnreachable():
			c.log.Warn("a machine of the cluster is unreachable", "name", m.Name, "error", m.Error, "next", now.Advice())
		case m.Error == "" && was.Error != "":
			c.log.Warn("a machine of the cluster is back", "name", m.Name, "next", now.Advice())
		case m.Isolated && !was.Isolated && known:
			c.log.Warn("a machine of the cluster cannot reach a quorum", "name", m.Name, "next", now.Advice())
		case m.Full && !was.Full:
			c.log.Warn("the disk of a machine of the cluster is full", "name", m.Name, "next", now.Advice())
		case len(m.Differs) > 0 && len(was.Differs) == 0:
			c.log.Warn("the configurations of the machines differ, so clients get different permissions on each", "name", m.Name, "differs", m.Differs)
		case known && m.Complete && !was.Complete:
			c.log.Info("a machine of the cluster is in sync", "name", m.Name, "next", now.Advice())
		}
	}
}
