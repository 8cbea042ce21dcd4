package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// retryInterval is the time between a starting member's attempts to reach the other machines
	// and join them.
	retryInterval = 300 * time.Millisecond
	// If startup is blocked, the reason is first logged after logWaitAfter, and then at most once
	// every logWaitAgain.
	logWaitAfter = 2 * time.Second
	logWaitAgain = 30 * time.Second
)

var errUnknownAddress = errors.New("none of the listed names resolves to this machine")

// bootstrap forms or joins a cluster. It is used when the data directory has never belonged to a
// cluster.
func (c *Cluster) bootstrap(ctx context.Context) error {
	for {
		_ = c.secrets.Reload() // the operator may have corrected the secret in the meantime
		answers := c.probeAll(ctx, c.seeds)
		d := decide(c.hello(), answers)
		switch {
		case d.refuse != "":
			return errors.New(d.refuse)
		case d.form && c.cfg.BeforeForming != nil && !c.forming.Load():
			if err := c.prepareToForm(ctx); err != nil {
				return err
			}
			continue // Probe again, because prepareToForm may have taken hours.
		case d.form:
			c.log.Info("this machine forms a cluster")
			return c.updateIdentity(func(id *identity) { id.Cluster, id.Bootstrap = newID(), true })
		case d.join != "":
			joined, err := c.requestJoin(ctx, d.join, c.ownAddress(answers))
			if err == nil {
				c.log.Info("this machine joins a cluster", "through", d.join)
				return c.adopt(joined)
			}
			d.wait = fmt.Sprintf("%s to accept this machine into its cluster (%s)", quote(d.join), reason(err))
		}
		c.setWaiting(d.wait)
		if err := sleep.For(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// prepareToForm calls Config.BeforeForming. It first sets c.forming, which the other machines see
// in their probes. They then keep this machine as the bootstrap member, even if a machine with a
// lower ID appears in the meantime.
func (c *Cluster) prepareToForm(ctx context.Context) error {
	c.forming.Store(true)
	c.setWaiting("")
	if err := c.cfg.BeforeForming(ctx); err != nil {
		return err
	}
	return c.lookForImages(ctx)
}

// decision is the next step for a machine that does not belong to a cluster yet. Exactly one field
// is set.
type decision struct {
	form   bool   // become the bootstrap member
	join   string // the address of the member to send a join request to
	wait   string // describes the machines to wait for
	refuse string // why the registry cannot start
}

// decide chooses how a machine gets into a cluster, given its own identity and the answers of the
// seeds. If no cluster exists yet, it picks the bootstrap member. In order of preference, that is:
//
//   - the machine that already stores images;
//   - a machine that has begun to form the cluster;
//   - the machine with the lowest ID.
//
// Machines with the same seeds pick the same member, even if they probe at different times. During
// the bootstrap, only the picked machine changes its answer, and that change can only move it up
// this list.
func decide(own hello, answers []answer) decision {
	var clusters, withImages, awaited []string
	var cluster ID
	var forming []ID
	addresses := map[ID]string{}
	lowest, holder := own.Member, ID(0)
	for _, a := range answers {
		switch {
		case a.err != nil:
			awaited = append(awaited, fmt.Sprintf("%s (%s)", quote(a.address), reason(a.err)))
			continue
		case addresses[a.hello.Member] != "":
			awaited = append(awaited, fmt.Sprintf("%s (it is the same machine as %s)", quote(a.address), quote(addresses[a.hello.Member])))
		case !slices.Equal(a.hello.Seeds, own.Seeds):
			awaited = append(awaited, fmt.Sprintf("%s (it was started with another list: %s)", quote(a.address), quoteAll(a.hello.Seeds)))
		}
		addresses[a.hello.Member] = a.address
		if a.hello.Cluster != 0 && a.hello.Cluster != cluster {
			clusters, cluster = append(clusters, a.address), a.hello.Cluster
		}
		if a.hello.HasImages {
			withImages, holder = append(withImages, a.address), a.hello.Member
		}
		if a.hello.Forming {
			forming = append(forming, a.hello.Member)
		}
		lowest = min(lowest, a.hello.Member)
	}
	bootstrap := lowest
	if len(forming) > 0 {
		bootstrap = slices.Min(forming)
	}
	if holder != 0 {
		bootstrap = holder
	}
	switch {
	case len(clusters) > 1:
		return decision{refuse: fmt.Sprintf("%s belong to different clusters; list the machines of only one", quoteAll(clusters))}
	case len(clusters) == 1 && own.HasImages:
		return decision{refuse: fmt.Sprintf("this machine has images of its own, and %s belongs to a cluster; "+
			"registries are never merged, so export the images and start with an empty data directory", quote(clusters[0]))}
	case len(clusters) == 1:
		return decision{join: clusters[0]}
	case len(withImages) > 1:
		return decision{refuse: fmt.Sprintf("%s have images of their own; "+
			"registries are never merged, so export all but one of them and start those with an empty data directory", quoteAll(withImages))}
	case len(awaited) > 0:
		return decision{wait: strings.Join(awaited, ", ")}
	case addresses[own.Member] == "":
		return decision{wait: fmt.Sprintf("its own name: none of %s leads to this machine; every machine needs the same list, which must include itself", quoteAll(own.Seeds))}
	case bootstrap != own.Member:
		return decision{wait: quote(addresses[bootstrap]) + ", which forms the cluster"}
	}
	return decision{form: true}
}

// requestJoin asks the member at an address to add this member to the cluster under the given name.
func (c *Cluster) requestJoin(ctx context.Context, address, name string) (r joinResponse, err error) {
	if name == "" {
		return r, errUnknownAddress
	}
	own := c.identity()
	_, err = callJSON(ctx, c.prober, address, joinPath, joinRequest{Member: own.Member, Name: name, Replaces: own.Replaces}, &r)
	return r, err
}

// adopt handles the response to a successful join request. It stores the cluster ID and the
// membership that the response contains.
func (c *Cluster) adopt(r joinResponse) error {
	c.mu.Lock()
	// Reset the known membership version, so that setMembership takes the cluster's membership.
	// After a rejoin, the old version belongs to a discarded history, and cannot be compared with
	// the cluster's version.
	c.members.Version = 0
	c.mu.Unlock()
	c.setMembership(r.Membership)
	return c.updateIdentity(func(id *identity) {
		id.Cluster = r.Cluster
		id.Predecessor = r.Predecessor
		id.Replaces = 0
	})
}

// awaitFormed waits until the cluster has formed. A cluster forms only once, so later starts do not
// wait.
func (c *Cluster) awaitFormed(ctx context.Context) error {
	defer c.setWaiting("")
	for !c.membership().Formed {
		c.setWaiting(quoteAll(c.missingSeeds()))
		if err := sleep.For(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// missingSeeds returns the seeds that have not joined yet.
func (c *Cluster) missingSeeds() []string {
	ms := c.membership()
	return slices.DeleteFunc(slices.Clone(c.seeds), func(seed string) bool { return ms.named(seed) != nil })
}

// waiting describes the machines that startup is blocked on.
type waiting struct {
	current, logged string
	nextLog         time.Time
}

// setWaiting records which machines startup is waiting for. An empty string means that startup is
// not blocked. setWaiting also logs each new value, within the rate limits logWaitAfter and
// logWaitAgain.
func (c *Cluster) setWaiting(awaited string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &c.waiting
	w.current = awaited
	if awaited == "" || time.Now().Before(w.nextLog) {
		return
	}
	w.nextLog = time.Now().Add(logWaitAgain)
	// Config.Waits may be called only while Open is running, but a rejoin can also wait later. To
	// tell the two cases apart, use c.Watched, which is nil until startup has finished.
	if c.cfg.Waits != nil && c.Watched() == nil {
		c.cfg.Waits()
	}
	if awaited != w.logged {
		w.logged = awaited
		c.log.Warn("the registry waits for other machines of its cluster", "for", awaited)
	}
}
