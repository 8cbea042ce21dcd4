package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// A member rejoins when its log cannot be trusted. It takes a new ID, because Raft assumes that a member never
// forgets a vote or an entry. It then joins as a learner, and replaces its log and records with a snapshot. It keeps
// its chunks. Nothing is erased before a cluster with a quorum has accepted the new ID, so the directory can still be
// exported or recovered if no such cluster exists.

// rejoinFile is the name of a marker file. If the file exists in a data directory, the member must rejoin at its next
// start.
const rejoinFile = "rejoin"

// CheckRejoin returns an error if the member has no cluster that it could rejoin. It also returns an error if the
// member still accepts pushes, because the export that precedes a rejoin would miss these pushes.
func (c Control) CheckRejoin(ctx context.Context) error {
	id, err := loadIdentity(c.Dir)
	switch {
	case err != nil:
		return err
	case id.Cluster == 0:
		return errNoCluster(c.Dir)
	case len(id.Others) == 0:
		return fmt.Errorf("%s belongs to a cluster of one machine, so it has the only copy and nothing to rejoin; run \"fsck\" to check the data", c.Dir)
	}
	if s, err := c.Status(ctx); err == nil {
		if self := s.find(s.Self); self != nil && self.participates() {
			return fmt.Errorf("the registry on %s still takes part in a cluster and accepts pushes; stop it first", c.Dir)
		}
	}
	return nil
}

// RequestRejoin makes the member rejoin its cluster at its next start, which discards all changes that only this
// member has. Call CheckRejoin first.
func (c Control) RequestRejoin() error {
	return os.WriteFile(filepath.Join(c.Dir, rejoinFile), nil, 0o600)
}

func rejoinRequested(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, rejoinFile))
	return err == nil
}

// dropRejoinRequest withdraws a request to rejoin if this member takes part in its cluster again. The operator
// exported the member's images before requesting the rejoin. That export lacks the pushes that the member accepts
// from now on, so a later rejoin could lose them.
func (c *Cluster) dropRejoinRequest(s *Status) {
	if self := s.find(s.Self); self != nil && self.participates() && os.Remove(filepath.Join(c.cfg.Dir, rejoinFile)) == nil {
		c.log.Warn("this machine is active in its cluster again, so it will not rejoin at its next start")
	}
}

// rejoinAfterRollback implements replicated.Config.Rejoin. The member's history is a prefix of the cluster's,
// so the rejoin discards nothing.
func (c *Cluster) rejoinAfterRollback(ctx context.Context) (id uint64, err error) {
	c.log.Warn("this machine has lost writes that it had acknowledged, as after a restore from a snapshot; it stops voting and rejoins the cluster")
	err = c.rejoin(ctx)
	return uint64(c.identity().Member), err
}

// rejoin turns this machine into a new member that has no log and no records, and returns when that is done. Raft
// must not be running. Each step can be repeated after a crash.
func (c *Cluster) rejoin(ctx context.Context) error {
	if c.identity().Replaces == 0 {
		err := c.updateIdentity(func(id *identity) { id.Replaces, id.Member, id.Bootstrap = id.Member, newID(), false })
		if err != nil {
			return err
		}
	}
	if err := os.Remove(filepath.Join(c.cfg.Dir, rejoinFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	joined, err := c.joinAgain(ctx)
	if err != nil {
		return err
	}
	if err := c.store.EraseRecords(ctx); err != nil {
		return fmt.Errorf("cannot erase the old records to rejoin the cluster: %w", err)
	}
	if err := c.adopt(joined); err != nil {
		return err
	}
	c.log.Info("this machine has rejoined the cluster, and is catching up")
	return nil
}

// joinAgain asks the known members in turn to accept this member's new ID, until one does.
func (c *Cluster) joinAgain(ctx context.Context) (joinResponse, error) {
	defer c.setWaiting("")
	for {
		own, answers := c.identity(), c.probeAll(ctx, c.candidates())
		name := c.ownAddress(answers)
		// If "cluster recover" has created a new cluster from this member's cluster, and a member of the new cluster
		// answers, ask only the new cluster. The remaining members of the old cluster must not take this member
		// back.
		related := func(a answer) bool { return a.hello.Predecessor == own.Cluster }
		if !slices.ContainsFunc(answers, related) {
			related = func(a answer) bool { return a.hello.Cluster == own.Cluster }
		}
		obstacle := "a machine of its cluster to accept it again (none answers)"
		for _, a := range answers {
			if a.err != nil || a.process == c.process || !related(a) {
				continue
			}
			joined, err := c.requestJoin(ctx, a.address, name)
			if err == nil {
				return joined, nil
			}
			obstacle = fmt.Sprintf("%s to accept this machine again (%s)", quote(a.address), reason(err))
		}
		c.setWaiting(obstacle + "; if the cluster has lost its quorum permanently, see cluster recover --help")
		if err := sleep.For(ctx, retryInterval); err != nil {
			return joinResponse{}, err
		}
	}
}
