package ready

import (
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/server/metrics"
)

// The health check, the metrics, and the web page all show the cluster's status. The functions in
// this file convert a cluster.Status to the form that each needs. The status is nil until this
// member has queried the other members for the first time.

// ClusterMetrics converts the cluster status to the values of the cluster metrics. known is false
// if s is nil, which means that this member has not queried the other members yet.
func ClusterMetrics(s *cluster.Status) (c metrics.Cluster, known bool) {
	if s == nil {
		return c, false
	}
	c.Machines = len(s.Machines)
	c.MayFail = s.MayFail
	c.Split = s.IsSplit()
	for _, m := range s.Machines {
		if m.Votes {
			c.Votes++
		}
		if m.Error == "" {
			c.Up++
		}
		if m.Complete {
			c.Complete++
		}
		if m.Diverged {
			c.Diverged++
		}
		c.HasLeader = c.HasLeader || m.Leads
		if m.ID == s.Self {
			c.IsLeader = m.Leads
			c.Term = m.Term
			c.Lag = m.Lag
			c.MissingChunks = m.MissingChunks
			c.LostChunks = m.LostChunks
			c.Compared = m.Compared()
		}
	}
	return c, true
}

// clusterReasons describes the problems of a cluster for the response of /readyz. That endpoint is
// public, so the messages contain no machine names.
func clusterReasons(s *cluster.Status) (problems []string) {
	c, known := ClusterMetrics(s)
	switch {
	case !known:
		return nil
	case s.Removed:
		return []string{"this machine was removed from its cluster"}
	case s.Clone:
		return []string{"this machine is a clone of a running member of its cluster"}
	}
	if c.Split {
		problems = append(problems, "two clusters are running after a recovery")
	}
	if c.Diverged > 0 {
		problems = append(problems, fmt.Sprintf("machines of the cluster that have diverged: %d of %d", c.Diverged, c.Machines))
	}
	if down := c.Machines - c.Up - c.Diverged; down > 0 {
		problems = append(problems, fmt.Sprintf("machines of the cluster that are down or unreachable: %d of %d", down, c.Machines))
	}
	if behind := c.Up - c.Complete; behind > 0 {
		problems = append(problems, fmt.Sprintf("machines of the cluster that are not in sync: %d of %d", behind, c.Machines))
	}
	if s.MayFail == 0 && (len(problems) > 0 || c.Votes > 1) {
		problems = append(problems, "one more failure can stop the cluster")
	}
	return problems
}
