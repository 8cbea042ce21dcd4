package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

const (
	// rosterNote is the name of the roster in the store of the cluster.
	rosterNote = "cluster:members"
	// stepInterval is how often the leader looks for a step, and each machine for a new roster.
	stepInterval = 200 * time.Millisecond
	// idleInterval is how often the leader looks when there was nothing to do.
	idleInterval = time.Second
	aloneSteps   = 15 // without a leader
	// leaveNotice is longer than load balancers take to see in a health check that a machine leaves.
	leaveNotice = 30 * time.Second
)

// follow keeps the addresses of the others as the roster has them.
func (c *Cluster) follow() {
	alone := 0
	for pause(c.life, stepInterval) == nil {
		b, err := c.store.Note(c.life, rosterNote)
		if err != nil {
			continue
		}
		if r, err := parseRoster(b); err == nil {
			c.setRoster(r)
		}
		if alone++; c.store.Member().Status().Leader != 0 {
			alone = 0
		}
		if alone == aloneSteps { // the others may have moved meanwhile
			alone = 0
			c.askForRoster()
		}
	}
}

// askForRoster asks all machines whose names are known who belongs to the cluster.
func (c *Cluster) askForRoster() {
	r := c.known()
	names := slices.Clone(c.hello.Load().Names)
	for _, m := range r.Members {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		var j joined
		if err := c.get(c.life, name, rosterPath, nil, &j); err == nil && j.Cluster == c.hello.Load().Cluster {
			c.setRoster(j.Roster)
		}
	}
}

func (c *Cluster) setRoster(r roster) {
	c.mu.Lock()
	old := c.roster
	own := c.own.Member
	if r.Version > old.Version {
		c.roster = r
		leaving := map[ID]time.Time{}
		for _, m := range r.Members {
			if m.Leaving {
				leaving[m.ID] = cmp.Or(c.leaving[m.ID], time.Now())
			}
		}
		c.leaving = leaving
	}
	c.mu.Unlock()
	if r.Version <= old.Version {
		return
	}
	var others []string
	for _, m := range r.Members {
		if m.ID != own {
			others = append(others, m.Name)
			c.network.SetAddress(uint64(m.ID), m.Name)
		}
	}
	c.mu.Lock()
	if m := r.find(own); m != nil {
		c.own.Name, c.own.Others = m.Name, others
		if err := c.own.save(c.cfg.Dir); err != nil {
			c.log.Warn("cannot save the names of the other machines", "error", err)
		}
	}
	c.mu.Unlock()
	for _, m := range old.Members {
		if r.find(m.ID) == nil {
			c.network.SetAddress(uint64(m.ID), "")
			if m.ID == own {
				c.log.Error("this machine was removed from the cluster; switch it off, or empty its data directory to join as a new one")
			}
		}
	}
}

// change changes the roster. It calls f again if somebody else was faster.
func (c *Cluster) change(ctx context.Context, f func(*roster) error) error {
	for {
		if err := c.store.Member().ReadBarrier(ctx); err != nil {
			return err
		}
		old, err := c.store.Note(ctx, rosterNote)
		if err != nil {
			return err
		}
		r, err := parseRoster(old)
		if err != nil {
			return err
		}
		if err := f(&r); err != nil {
			return err
		}
		r.Version++
		b, err := json.Marshal(r)
		if err != nil {
			return err
		}
		err = c.store.ReplaceNote(ctx, rosterNote, old, b)
		if err == nil {
			c.setRoster(r)
			return nil
		}
		if !errors.Is(err, replicated.ErrChanged) {
			return err
		}
	}
}

// lead takes one step after the other towards the roster while this machine leads.
func (c *Cluster) lead() {
	for wait := stepInterval; pause(c.life, wait) == nil; {
		if !c.store.Member().Status().IsLeader {
			continue
		}
		ctx, cancel := context.WithTimeout(c.life, 10*time.Second)
		done, err := c.leadOnce(ctx)
		cancel()
		if wait = stepInterval; done {
			wait = idleInterval
		}
		if err != nil && c.life.Err() == nil {
			c.log.Debug("cannot change who is in the cluster yet", "error", err)
		}
	}
}

// leadOnce takes the next step. Done means that there was none.
func (c *Cluster) leadOnce(ctx context.Context) (done bool, err error) {
	own := c.hello.Load()
	r := c.known()
	if r.find(own.Member) == nil && c.own.Founder && !slices.Contains(r.Removed, own.Member) {
		name := cmp.Or(c.ownName(ctx), own.Names[0])
		return false, c.change(ctx, func(r *roster) error {
			if r.find(own.Member) == nil {
				r.Members = append(r.Members, member{ID: own.Member, Name: name})
			}
			return nil
		})
	}
	status := c.store.Member().Status()
	if m := r.find(own.Member); m != nil && m.Leaving && r.staying() > 0 && len(status.Voters) > 1 { // else another one first gets a vote
		c.handOver()
		return false, nil
	}
	complete := c.completeness(ctx, &r)
	s := nextStep(&r, own.Member, status, func(id ID) bool { return complete[id] })
	do := func(f func(*consensus.Member) error) { err = c.store.Member().Do(ctx, f) }
	switch {
	case s.add != 0:
		c.log.Info("a machine joins the cluster, and copies everything", "name", r.find(s.add).Name)
		do(func(m *consensus.Member) error { return m.AddLearner(uint64(s.add)) })
	case s.promote != 0:
		do(func(m *consensus.Member) error { return m.Promote(uint64(s.promote)) })
	case s.demote != 0:
		do(func(m *consensus.Member) error { return m.Demote(uint64(s.demote)) })
	case s.remove != 0 && c.isNoticed(ctx, r.find(s.remove)):
		do(func(m *consensus.Member) error { return m.Remove(uint64(s.remove)) })
	case s.forget != 0:
		c.log.Info("a machine has left the cluster", "name", r.find(s.forget).Name)
		return false, c.change(ctx, func(r *roster) error { r.remove(s.forget); return nil })
	case !r.Formed && c.missing() == "" && len(status.Voters) == votersOf(r.staying()):
		c.log.Info("the cluster is complete", "machines", r.staying())
		return false, c.change(ctx, func(r *roster) error { r.Formed = true; return nil })
	default:
		done = r.Formed
	}
	return done, err
}

// isNoticed reports whether load balancers have had time to see in the health check of a machine that it leaves. Until
// then they send it clients, which it can serve only as a member. A machine that does not answer has no clients.
func (c *Cluster) isNoticed(ctx context.Context, m *member) bool {
	if m == nil {
		return true
	}
	if _, err := c.stateOf(ctx, *m); err != nil {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.leaving[m.ID]) >= c.cfg.notice
}

// rename corrects the name of this machine in the roster. Its address may have changed, or its data directory
// may have moved to another machine; the others would not find it.
func (c *Cluster) rename() {
	for c.life.Err() == nil {
		ctx, cancel := context.WithTimeout(c.life, 10*time.Second)
		name := c.ownName(ctx)
		err := c.change(ctx, func(r *roster) error {
			m := r.find(c.own.Member)
			if name == "" || m == nil || m.Name == name || r.named(name) != nil {
				return errRight
			}
			c.log.Info("this machine has another name now", "before", m.Name, "name", name)
			m.Name = name
			return nil
		})
		cancel()
		if err == nil || errors.Is(err, errRight) || pause(c.life, time.Second) != nil {
			return
		}
	}
}

var errRight = errors.New("is right")

// ownName returns the name that leads to this machine; "" if none does.
func (c *Cluster) ownName(ctx context.Context) string {
	names := c.hello.Load().Names
	for _, a := range c.askAll(ctx, names) {
		if a.err == nil && a.hello.Member == c.own.Member {
			return a.name
		}
	}
	return ""
}

// completeness asks each machine whether it has all records and content.
func (c *Cluster) completeness(ctx context.Context, r *roster) map[ID]bool {
	var mu sync.Mutex
	var all sync.WaitGroup
	complete := map[ID]bool{}
	var missed []ID
	applied := c.store.Member().Status().Applied
	for _, m := range r.Members {
		all.Go(func() {
			s, err := c.stateOf(ctx, m)
			mu.Lock()
			defer mu.Unlock()
			complete[m.ID] = err == nil && s.Complete && s.Applied >= applied
			missed = append(missed, s.Missed...)
		})
	}
	all.Wait()
	for _, id := range missed {
		complete[id] = false
	}
	return complete
}

// add makes another machine a member, in place of one that is lost and had its name.
func (c *Cluster) add(ctx context.Context, id ID, name string) error {
	r := c.known()
	if len(r.Members) == 0 || len(r.Members) == 1 && r.Members[0].ID == id {
		return errStarting // it could not reach anybody
	}
	if old := r.named(name); old != nil && old.ID != id {
		if h, err := c.ask(ctx, name); err == nil && h.Member == old.ID {
			return fmt.Errorf("%s is a member already, and running", name)
		}
	}
	return c.change(ctx, func(r *roster) error {
		if r.find(id) != nil {
			return nil
		}
		if slices.Contains(r.Removed, id) {
			return errors.New("was removed from the cluster; empty its data directory to join as a new machine")
		}
		if old := r.named(name); old != nil {
			old.Leaving = true
		}
		r.Members = append(r.Members, member{ID: id, Name: name})
		return nil
	})
}
