// Package bucket continuously backs up a registry to an S3 bucket. Package layout defines the
// objects, package catalog finds the changes, and package restore reads a backup.
//
// Only requests for evicted blobs wait for the bucket. One process holds a lease and works in
// rounds (publisher.go). A round scans the registry, queues the blobs that the bucket lacks
// (uploader.go), and publishes a snapshot if anything has changed. The snapshot is complete once
// those blobs have been uploaded.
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
// reserves the name of a snapshot in its own records before writing it (state.go), and lists the
// snapshots afterwards. A registry that finds a name that it did not reserve continues on a new
// branch. While several branches are open, nothing expires or is deleted. Claim starts a branch
// that supersedes all others, and a registry whose branch is superseded becomes read-only.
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
