package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A member rejoins when its log cannot be trusted. It takes a new ID, because Raft assumes that a
// member never forgets a vote or an entry. It then joins as a learner, and replaces its log and
// records with a Raft snapshot. It keeps its chunks.
//
// Nothing is erased before a cluster with a quorum has accepted the new ID, so the directory can
// still be exported or recovered if no such cluster exists. A member rejoins without the operator's
// request only if its log is proved to be a prefix of the cluster's log, so that the rejoin loses
// no write.

// rejoinFile is the name of a marker file. If the file exists in a data directory, the member must
// rejoin at its next start.
const rejoinFile = "rejoin"

// CheckRejoin returns an error if the member has no cluster that it could rejoin. It also returns
// an error if the member still accepts pushes, because the export that precedes a rejoin would miss
// these pushes.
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
		if self := s.find(s.Self); self != nil && (self.participates() || self.Behind) {
			return fmt.Errorf("the registry on %s still takes part in a cluster and accepts pushes; stop it first", c.Dir)
		}
	}
	return nil
}

// RequestRejoin makes the member rejoin its cluster at its next start, which discards all changes
// that only this member has. Call CheckRejoin first.
func (c Control) RequestRejoin() error {
	return os.WriteFile(filepath.Join(c.Dir, rejoinFile), nil, 0o600)
}

func rejoinRequested(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, rejoinFile))
	return err == nil
}

// dropRejoinRequest cancels a pending rejoin request once this member takes part in its cluster
// again. A rejoin erases the member's records, so the operator exports its images before making the
// request. The member now accepts pushes that are not in that export, and a later rejoin could lose
// them.
func (c *Cluster) dropRejoinRequest(s *Status) {
	if self := s.find(s.Self); self != nil && self.participates() && os.Remove(filepath.Join(c.cfg.Dir, rejoinFile)) == nil {
		c.log.Warn("this machine is active in its cluster again, so it will not rejoin at its next start")
	}
}

// rejoinAfterRollback implements replicated.Config.Rejoin, which is called when this member has
// lost log entries that it had acknowledged. It checks that a rejoin loses no writes, rejoins the
// cluster, and returns the member's new ID.
func (c *Cluster) rejoinAfterRollback(ctx context.Context, tip consensus.Tip) (id uint64, err error) {
	c.log.Warn("this machine has lost writes that it had acknowledged, as after a restore from a snapshot; " +
		"it stops voting, and rejoins the cluster once the cluster confirms that it has all of this machine's changes")
	if c.identity().Replaces == 0 { // if Replaces is set, an earlier attempt has already passed provePrefix
		if err := c.provePrefix(ctx, tip); err != nil {
			return 0, err
		}
	}
	err = c.rejoin(ctx)
	return uint64(c.identity().Member), err
}

// prefixAnswer is the response at prefixPath.
type prefixAnswer struct {
	Contains bool `json:"contains"` // true if the caller's log is proved to be a prefix of the cluster's log
}

// provePrefix checks that this member's log is a prefix of the cluster's log. tip identifies the
// newest entry that this member's records depend on. provePrefix asks the other members whether the
// cluster's log contains that entry, and retries until a member with a quorum answers. If that
// member does not confirm the entry, provePrefix returns replicated.ErrNotPrefix.
func (c *Cluster) provePrefix(ctx context.Context, tip consensus.Tip) error {
	defer c.setWaiting("")
	for {
		refuted, obstacle := false, "a machine of its cluster to compare their histories (none answers)"
		for _, a := range c.probeAll(ctx, c.candidates()) {
			if a.err != nil || a.process == c.process || a.hello.Cluster != c.identity().Cluster {
				continue
			}
			var answer prefixAnswer
			// The request carries no member ID, because the cluster may have removed this member.
			_, err := callJSON(ctx, c.prober, a.address, prefixPath, tip, &answer)
			switch {
			case err == nil && answer.Contains:
				return nil
			case err == nil:
				refuted = true
			default:
				obstacle = fmt.Sprintf("%s to compare their histories (%s)", quote(a.address), reason(err))
			}
		}
		if refuted {
			return replicated.ErrNotPrefix
		}
		c.setWaiting(obstacle + lostQuorumAdvice)
		if err := sleep.For(ctx, retryInterval); err != nil {
			return err
		}
	}
}

const lostQuorumAdvice = "; if the cluster has lost its quorum permanently, see cluster recover --help"

// servePrefix answers the requests of provePrefix.
func (c *Cluster) servePrefix(w http.ResponseWriter, r *http.Request) {
	var tip consensus.Tip
	if !readJSON(w, r, &tip) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), barrierTimeout)
	defer cancel()
	contains, err := c.store.Member().Contains(ctx, tip)
	if err != nil {
		http.Error(w, "the machine has no quorum", http.StatusConflict)
		return
	}
	reply(w, prefixAnswer{contains})
}

// rejoinWithoutLog rejoins the cluster when the data directory has no Raft log. It fails instead if
// the directory still has images, because the cluster may lack them.
//
// A member without a log has forgotten its votes and entries, so it must not continue under its old
// ID. The rollback check in checkAdmitted is not enough to prevent that, because the running
// members may not know which entries this member had stored.
func (c *Cluster) rejoinWithoutLog(ctx context.Context) error {
	switch found, err := hasRecord(ctx, c.node, c.cfg.Group, format.RecordFile, format.RecordDir, format.RecordList); {
	case err != nil:
		return err
	case found:
		return fmt.Errorf("%s has images but no Raft log, so the cluster may lack these images; "+
			"run \"cluster rejoin --export DIRECTORY\" to save them and rejoin the cluster", c.cfg.Dir)
	}
	c.log.Warn("the data directory has no Raft log, so this machine rejoins the cluster as a new member")
	return c.rejoin(ctx)
}

// rejoin gives this member a new ID, waits until the cluster has accepted that ID, and then erases
// the old log and records. Raft must not be running. Each step can be repeated after a crash.
func (c *Cluster) rejoin(ctx context.Context) error {
	if c.identity().Replaces == 0 {
		err := c.updateIdentity(func(id *identity) {
			id.Replaces = id.Member
			id.Member = newID()
			id.Bootstrap = false
		})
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
		// If "cluster recover" has created a new cluster from this member's cluster, and a member
		// of the new cluster answers, ask only the new cluster. The remaining members of the old
		// cluster must not take this member back.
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
		c.setWaiting(obstacle + lostQuorumAdvice)
		if err := sleep.For(ctx, retryInterval); err != nil {
			return joinResponse{}, err
		}
	}
}
