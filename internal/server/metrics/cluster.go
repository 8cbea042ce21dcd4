package metrics

import "github.com/prometheus/client_golang/prometheus"

var (
	clusterMachines  = desc("cluster_machines", "Machines of the cluster.")
	clusterUp        = desc("cluster_machines_up", "Machines of the cluster that answer and whose storage works.")
	clusterComplete  = desc("cluster_machines_complete", "Machines of the cluster that take part and are in sync.")
	clusterDiverged  = desc("cluster_machines_diverged", "Machines that have stopped because their data differs from the cluster's.")
	clusterVotes     = desc("cluster_votes", "Voters of the cluster, of which a majority must be reachable.")
	clusterMayFail   = desc("cluster_may_fail", "Further failures that the cluster tolerates; negative without a quorum.")
	clusterHasLeader = desc("cluster_has_leader", "Whether the cluster has a leader with a quorum: 1 or 0.")
	clusterSplit     = desc("cluster_split", "Whether a recovered cluster runs beside its predecessor or another recovered cluster: 1 or 0.")
	clusterIsLeader  = desc("cluster_is_leader", "Whether this machine is the leader: 1 or 0.")
	clusterTerm      = desc("cluster_term", "Raft term of this machine, which increases with each election.")
	clusterLag       = desc("cluster_lag_entries", "Log entries by which this machine is behind the most advanced one.")
	clusterMissing   = desc("cluster_missing_chunks", "Chunks that this machine has found on other machines and not fetched yet.")
	clusterLost      = desc("cluster_lost_chunks", "Chunks that this machine cannot fetch because all copies are damaged.")
	clusterCompared  = desc("cluster_last_comparison_timestamp_seconds", "When this machine last finished comparing its data with the other machines.")
)

func collectCluster(ch chan<- prometheus.Metric, s Cluster) {
	ch <- gauge(clusterMachines, float64(s.Machines))
	ch <- gauge(clusterUp, float64(s.Up))
	ch <- gauge(clusterComplete, float64(s.Complete))
	ch <- gauge(clusterDiverged, float64(s.Diverged))
	ch <- gauge(clusterVotes, float64(s.Votes))
	ch <- gauge(clusterMayFail, float64(s.MayFail))
	ch <- gauge(clusterHasLeader, truth(s.HasLeader))
	ch <- gauge(clusterSplit, truth(s.Split))
	ch <- gauge(clusterIsLeader, truth(s.IsLeader))
	ch <- gauge(clusterTerm, float64(s.Term))
	ch <- gauge(clusterLag, float64(s.Lag))
	ch <- gauge(clusterMissing, float64(s.MissingChunks))
	ch <- gauge(clusterLost, float64(s.LostChunks))
	if !s.Compared.IsZero() {
		ch <- gauge(clusterCompared, seconds(s.Compared))
	}
}
