package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

// removedReason is the start of the text of errRemoved. A member learns that it was removed by
// finding this text in an error from a peer, so the text must be the same in every release.
const removedReason = "has removed this machine from its cluster"

// These errors are sent to a member whose request is refused. That member prints the error after
// the name of the refusing member, as in "reg1: has removed this machine from its cluster; ...".
var (
	errRemoved = errors.New(removedReason + "; switch it off, or run \"cluster rejoin --export DIRECTORY\" to add it again")
	errClone   = errors.New("reports that this member is already running elsewhere, so this data directory is a clone; stop one of the two")
	errTooNew  = errors.New("runs a version that is too new for a rolling upgrade of this machine" + upgradeTogetherAdvice)
)

// errTooOld is the result of probing a machine whose format is older than peers.OldestFormat.
var errTooOld = errors.New("runs a version that is too old for a rolling upgrade" + upgradeTogetherAdvice)

const upgradeTogetherAdvice = "; stop all machines, and upgrade them together"

// greeting returns the IDs with which this process identifies itself in each request and response.
func (c *Cluster) greeting() peers.Greeting {
	id := c.identity()
	return peers.Greeting{Format: peers.CurrentFormat, Cluster: uint64(id.Cluster), Member: uint64(id.Member), Process: c.process}
}

// admit refuses requests from unsupported versions, from other clusters, from removed members, and
// from clones of running members.
func (c *Cluster) admit(g peers.Greeting) error {
	own, caller := c.identity(), ID(g.Member)
	switch {
	case g.Format < peers.OldestFormat:
		return errTooNew
	case own.Cluster != 0 && g.Cluster != 0 && ID(g.Cluster) == own.Predecessor:
		return errors.New("belongs to a cluster that was recovered from this machine's cluster; " +
			"run \"cluster rejoin --export DIRECTORY\" to save this machine's images and join that cluster; " +
			"if that export lists incomplete images, keep it, and run \"cluster rejoin --accept-loss\"")
	case own.Cluster != 0 && g.Cluster != 0 && ID(g.Cluster) != own.Cluster:
		return fmt.Errorf("belongs to the cluster %s, and this machine belongs to %s; "+
			"to merge the clusters, export the images of one, restart its machines with empty data directories, and import the images", own.Cluster, ID(g.Cluster))
	case caller == 0, g.Process == c.process: // the caller is a CLI command, a probe, or this process
		return nil
	case caller == own.Member:
		return errClone
	}
	c.mu.Lock()
	removed := slices.Contains(c.members.Removed, caller)
	admitted := c.processes[caller]
	address := c.addressOf(caller)
	c.mu.Unlock()
	switch {
	case removed:
		return errRemoved
	case admitted == g.Process, address == "":
		return nil
	}
	// The caller's process is new to this member, so the caller has either restarted or is a clone.
	// It is a clone if a different process with the same member ID answers at the caller's known
	// address.
	if a := c.probe(c.ctx, address); a.err == nil && a.hello.Member == caller && a.process != g.Process {
		return errClone
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.processes[caller] = g.Process
	return nil
}

// checkAdmitted asks the other machines whether this member is allowed to start. It returns an
// error if this member is a clone of a running member, if another member runs an unsupported
// version, or if every machine that answers refuses it. Unreachable machines do not prevent the
// start.
//
// checkAdmitted also returns the highest log index that the other members have seen this member
// store. If the local log ends before that index, the data directory was rolled back.
func (c *Cluster) checkAdmitted(ctx context.Context) (witnessed uint64, refusal error) {
	own := c.identity()
	// Find out whether this process is a clone: look for a running member with the same ID. The
	// probes do not reveal this process's member ID, so that no peer admits a clone by mistake.
	answers := slices.DeleteFunc(c.probeAll(ctx, c.candidates()), func(a answer) bool {
		isSilent := a.err != nil && !errors.Is(a.err, errTooOld)
		return isSilent || a.process == c.process || a.hello.Cluster == 0 || a.hello.Cluster == own.Predecessor
	})
	for _, a := range answers {
		if a.hello.Member == own.Member {
			return 0, fmt.Errorf("%s is a clone of the data directory of %s, which is running: stop that registry to move it here, "+
				"or run \"cluster recover\" on a separate network to use the clone by itself", c.cfg.Dir, quote(a.address))
		}
	}
	// An address may now belong to a machine of an unrelated cluster, for example a replacement
	// that was started with the wrong seeds. Such a machine refuses this member, but its refusal
	// must not keep this cluster's majority from restarting. So ignore the unrelated machines, as
	// long as they number at most half of this cluster's members.
	unrelated := func(a answer) bool {
		return a.hello.Cluster != own.Cluster && a.hello.Predecessor != own.Cluster && (own.Predecessor == 0 || a.hello.Predecessor != own.Predecessor)
	}
	if related := slices.DeleteFunc(slices.Clone(answers), unrelated); len(answers)-len(related) <= (len(own.Others)+1)/2 {
		answers = related
	}
	// Check the versions before revealing the member ID. A peer of format 1 would take this member
	// for a restored copy, and advise the operator to empty its data directory.
	for _, a := range answers {
		if errors.Is(a.err, errTooOld) {
			return 0, fmt.Errorf("%s %w", quote(a.address), a.err)
		}
	}
	admitted := false
	for _, a := range answers {
		var h hello
		if err := c.call(ctx, a.address, helloPath, nil, &h); err == nil {
			admitted, witnessed = true, max(witnessed, h.Witnessed)
		} else if isForbidden(err) {
			refusal = err
		}
	}
	if admitted {
		return witnessed, nil
	}
	return 0, refusal
}

// witness records that a member has stored the committed log up to index. When that member
// restarts, it asks for this index. If its log ends before the index, it knows that its data
// directory was rolled back.
func (c *Cluster) witness(id ID, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.witnessed[id] = max(c.witnessed[id], index)
}
