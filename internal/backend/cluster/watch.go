package cluster

import (
	"time"
)

const (
	// watchInterval is how often a machine asks the others how they are.
	watchInterval = 2 * time.Second
	// sayAfter is how long the start waits for others before it says so, and sayAgain before it does again.
	sayAfter = 2 * time.Second
	sayAgain = 30 * time.Second
)

// waits says for whom the start waits.
type waits struct {
	now, logged string
	next        time.Time
}

// await notes for whom the start waits. The log gets a line when that has taken a moment, and when it has changed.
func (c *Cluster) await(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &c.waits
	if w.now = what; what == "" || time.Now().Before(w.next) {
		return
	}
	w.next = time.Now().Add(sayAgain)
	if c.cfg.Waits != nil {
		c.cfg.Waits()
	}
	if what != w.logged {
		w.logged = what
		c.log.Warn("the registry waits for other machines of its cluster", "for", what)
	}
}

// Watched returns the status of some seconds ago, and asks nobody; nil: it is not known yet.
func (c *Cluster) Watched() *Status { return c.watched.Load() }

// watch asks the others now and then, and logs what has changed.
func (c *Cluster) watch() {
	for old := (*Status)(nil); ; {
		c.store.RetryRefused(c.life)
		now := c.Status(c.life)
		if c.life.Err() != nil {
			return
		}
		c.watched.Store(&now)
		c.logChanges(old, &now)
		old = &now
		if pause(c.life, watchInterval) != nil {
			return
		}
	}
}

func (c *Cluster) logChanges(old, now *Status) {
	before := map[ID]State{}
	if old != nil {
		for _, m := range old.Machines {
			before[m.ID] = m
		}
	}
	if now.Removed {
		if old == nil || !old.Removed {
			c.log.Error(now.Advice())
		}
		return
	}
	for _, m := range now.Machines {
		was, known := before[m.ID]
		switch {
		case m.Leaving:
		case m.diskFails() && !m.Full && !was.diskFails():
			c.log.Error("the disk of a machine of the cluster is failing", "name", m.Name, "state", m.String(), "then", now.Advice())
		case m.Error != "" && !m.Failed && (was.Error == "" || was.Failed):
			c.log.Warn("a machine of the cluster is away", "name", m.Name, "error", m.Error, "then", now.Advice())
		case m.Error == "" && was.Error != "":
			c.log.Warn("a machine of the cluster is back", "name", m.Name, "then", now.Advice())
		case m.Full && !was.Full:
			c.log.Warn("the disk of a machine of the cluster is full", "name", m.Name, "then", now.Advice())
		case len(m.Differs) > 0 && len(was.Differs) == 0:
			c.log.Warn("the configurations of the cluster differ, so clients find other users or rules at each machine", "name", m.Name, "differs", m.Differs)
		case known && m.Complete && !was.Complete:
			c.log.Info("a machine of the cluster has copied everything", "name", m.Name, "then", now.Advice())
		}
	}
}
