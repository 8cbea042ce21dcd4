// Package cluster manages the membership of a Raft cluster whose members are configured with
// nothing but a list of host names and a shared secret.
//
// Bootstrap (bootstrap.go): the listed machines are the seeds. A starting machine probes them,
// which means that it asks each for its identity (the type hello). A new cluster forms only after
// every seed has answered. All seeds then choose the same bootstrap member, which creates the
// cluster. A network partition can therefore delay the bootstrap, but never creates two clusters.
//
// Reconfiguration (leader.go, plan.go): the desired membership is a replicated record. The leader
// reconciles Raft's configuration with that record. A new member starts as a learner. Every chunk
// must remain on a majority of the voters, so the leader changes the voters in three steps:
//
//  1. It writes the list of future voters to the log (replicated.KV.AnnounceVoters). From then on,
//     a new chunk must reach a majority of the current voters and a majority of the future voters.
//  2. It waits until the future voters have proved that they hold the older chunks.
//  3. It changes the voters by joint consensus.
//
// Identity (identity.go, admission.go, discovery.go): a member is identified by a random ID, which
// is stored in its data directory. The directory can move to any disk or address. If two processes
// have the same ID, the cluster accepts the process that answers at the member's address, and
// refuses the other process as a clone.
//
// Rejoining (rejoin.go): a member whose log cannot be trusted, for example after a disk rollback,
// rejoins under a new ID. That erases its records. The member therefore first stops voting, and
// asks a member with a quorum whether the cluster's log contains the newest entry that these
// records depend on (consensus.Tip). If not, the member has diverged, and does not rejoin
// automatically.
//
// Status (state.go, status.go, advice.go): the status says how many more failures the cluster
// tolerates. For that number, it counts a voter only if the voter has just completed a read
// barrier, is in sync, has a usable disk, and reaches all other running voters.
package cluster
