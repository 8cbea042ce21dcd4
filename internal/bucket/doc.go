// Package bucket continuously backs up a registry to an S3 bucket. Package layout defines the
// objects, package catalog finds the changes, and package restore reads a backup.
//
// Only requests for evicted blobs wait for the bucket.
//
// # Terms
//
//   - The leader is the process that holds the lease, and does the work (leader.go).
//   - The catalog lists the registry's manifests, tags, and tokens. A scan brings it up to date,
//     and queues the blobs that the bucket lacks (uploader.go).
//   - A part is an object with a share of the catalog, and a snapshot is an object that lists the
//     parts of one scan. To publish is to write both. A snapshot is complete once the bucket has
//     all of its blobs.
//   - A checkpoint states that a complete snapshot has every change up to a certain time.
//   - A round scans, publishes if anything has changed, records checkpoints, and lets old snapshots
//     expire (publisher.go).
//   - The inventory is the leader's listing of the objects that a snapshot may rely on.
//   - A sync is a round that begins with a new inventory and an empty catalog.
//   - A sweep deletes the objects that nothing needs. Users know it as the cleanup. To condemn an
//     object is to announce its deletion.
//   - A branch is the sequence of snapshots that one copy of the registry writes. It is open until
//     another branch supersedes it. To claim the bucket is to start a branch that supersedes all
//     others.
//   - A fork is the snapshot from which a branch continues, and a chain is the sequence of
//     snapshots that leads through the forks to a snapshot. Snapshots outside the open branch's
//     chain are abandoned.
//
// # Scheduling
//
// A pure function decides when a round starts (schedule.go). The leader looks for changes about
// once a second, and publishes them early as long as the requests stay within a budget. Without
// changes, a round runs every 30 seconds. Other processes ask for a sync, or for the last round of
// a stop (stop.go), by raising a counter in the registry's records.
//
// # Deleting safely
//
// S3 servers do not agree on conditional requests, and a process can pause at any point. Safety
// therefore rests on the rule "announce, then read", not on the lease, a clock, or local state:
//
//   - A sweep (sweep.go) first writes the keys that it condemns. It then reads all snapshots, and
//     deletes only the condemned objects that none of them needs.
//   - A publisher first writes its snapshot. It then lists the sweeps, and counts the snapshot as
//     complete only if it relies on no condemned object.
//
// Either the sweep sees the snapshot, or the publisher sees the sweep and uploads the content again
// under a new key. Keys are never reused, so a late DELETE is harmless. The protocol assumes that
// listings are strongly consistent, and that no PUT is executed more than a day after it was sent.
//
// # Branches
//
// A copied or rolled-back data directory makes two registries believe that they own a branch. Each
// reserves the name of a snapshot in its own records before writing it (package state), and lists the
// snapshots afterwards. A registry that finds a name that it did not reserve continues on a new
// branch. While several branches are open, nothing expires or is deleted. A registry whose branch
// is superseded becomes read-only, and protects its evicted blobs with one last snapshot
// (superseded.go). The chain of the open branch expires as one history.
//
// # Eviction
//
// Package evict keeps blobs only in the bucket. It follows the same rule against the sweeps.
//
// # Recovery
//
// A registry that starts empty loads the newest snapshot with all blobs evicted (package restore),
// and claims last (recovery.go), so that a load that keeps crashing never supersedes a working
// registry. If the bucket has received more in the meantime, the load is erased and repeated.
//
// # Tests
//
// TestSimulation interleaves registries at each request to a bucket that loses, delays, and repeats
// requests. It proves each claim of the status by a restore. This command makes a long run, and
// checks that the simulation finds each planted bug:
//
//	go test -timeout 0 ./internal/bucket -run TestSimulation -sim.seeds=1000 -sim.planted
package bucket
