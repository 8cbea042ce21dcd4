// Package bucket continuously backs up a registry to an S3 bucket. Package layout defines the
// objects, package contents finds the changes, and package restore reads a backup.
//
// Client requests never wait for the bucket, except for those that need an evicted blob, which is a
// blob that is stored only in the bucket.
//
// # Terms
//
//   - The leader is the process that holds the backup's lease, and runs the backup (leader.go).
//   - The catalog lists the registry's manifests, tags, and tokens. A scan brings it up to date,
//     and queues the blobs that the bucket lacks (uploader.go).
//   - A part is an object that holds some of the catalog's entries, and a snapshot is an object
//     that lists the parts of one scan. To publish is to write the parts and the snapshot. A
//     snapshot is complete once the bucket has all of its blobs.
//   - A checkpoint states that a complete snapshot has every change up to a certain time.
//   - A round scans, publishes if anything has changed, records checkpoints, and lets old snapshots
//     expire (publisher.go).
//   - The inventory is the leader's listing of the objects that a snapshot may rely on.
//   - A sync is a round that begins with a new inventory and an empty catalog.
//   - A sweep deletes the objects that are no longer needed. Messages for users call it the
//     cleanup. To condemn an object is to write its key to a list in the bucket, which announces
//     that the object may be deleted at any moment.
//   - A branch is the sequence of snapshots that one copy of the registry writes. It is open until
//     another branch supersedes it. To claim the bucket is to start a branch that supersedes all
//     others.
//   - A fork is the snapshot from which a branch continues, and a chain is the sequence of
//     snapshots that leads through the forks to a snapshot. Snapshots outside the open branch's
//     chain are abandoned.
//
// # Scheduling
//
// A pure function decides when a round starts (schedule.go). A round runs every 30 seconds even if
// nothing has changed. The leader also polls for changes about once a second, and starts an early
// round when it finds one, subject to a rate limit. Other processes request a sync, or a final
// round before they stop (stop.go), by incrementing a counter in the registry's records.
//
// A single server sees every write, so it polls only after one. If only the time of its lease or
// its checkpoint changes, it leaves the disk alone, and publishes a heartbeat: a record in the
// memory of its node, which local commands can read for as long as the server runs (heartbeat.go).
//
// # Deleting safely
//
// S3 servers differ in their support for conditional requests, and a process can pause at any
// point. Safety therefore rests on the rule "announce, then read", not on the lease, a clock, or
// local state:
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
// # The daily pass
//
// Rebuilding the inventory and the catalog would interrupt the rounds of a large registry for
// minutes, so the leader verifies both in place (daily.go). It lists the bucket beside the rounds,
// lets each scan reread a share of the registry, and removes the objects that its own sweep has
// condemned from the inventory. It rebuilds both only if objects are missing, if another list of
// condemned keys appears, or if the catalog may rely on a newly condemned object.
//
// # Branches
//
// If a data directory is copied or rolled back, two registries can believe that they own the same
// branch. To detect this, a registry reserves the name of each snapshot in its own records (package
// state) before it writes the snapshot, and lists the snapshots afterwards. If its branch contains
// a name that it did not reserve, it continues on a new branch. While several branches are open,
// nothing expires or is deleted. A registry whose branch is superseded becomes read-only, and
// protects its evicted blobs with one last snapshot (superseded.go). Expiry treats the chain of the
// open branch as a single history.
//
// # Outdated copies
//
// A rival is the newest snapshot that another copy has written to a branch that still matters
// (state.State.Rivals). The leader compares the registry with each rival, and the status says what
// the registry lacks (compare.go). A server that finds such changes when it starts is Behind: it
// writes nothing, is not ready, and withholds (refuses, but keeps) what a rival has revoked,
// blocked, or purged (standing.go). The status also lists the commands that repeat its own last
// decisions after a recovery. A claim applies the decisions about security of the registry's own
// later history, and keeps reporting whatever else it leaves behind.
//
// A recovery can first ask whether the owner of the bucket still runs. This roll call is an object
// that the owner deletes when it next lists the snapshots. A server marks its orderly stop in the
// bucket, so that its successor need not wait (presence.go).
//
// # Eviction
//
// Package evict removes blobs from the disk, and keeps them only in the bucket. It also uses the
// rule "announce, then read", so that a sweep never deletes the only copy of a blob.
//
// # Repair
//
// The disk and the bucket repair each other (repair.go). To heal a blob is to replace its damaged
// content with the bucket's copy. A refill is a sync that uploads objects that something else has
// deleted. The status looks for those in a sample, and the leader checks all blobs once a day
// (spotcheck.go).
//
// # Recovery
//
// A registry that starts empty loads the newest snapshot, and leaves all blobs in the bucket
// (package restore). It claims the bucket only after the load (recovery.go), so that a load that
// keeps crashing never supersedes a working registry. If another registry has added to the backup
// during the load, the loaded data is erased, and the load is repeated.
//
// Each snapshot carries the store's marker, which says whether the registry has had logins. Every
// claim first adds the backup's marker to the store's own (marker.go). Snapshots also carry the
// server's rules, but only for an operator who has lost the configuration (settings.go).
//
// # Tests
//
// TestSimulation runs several registries against a bucket that loses, delays, and repeats requests,
// and can switch between the registries at each request. It checks what the status reports as
// backed up by restoring it. This command makes a long run, and checks that the simulation finds
// each planted bug:
//
//	ELLIPTICS_TEST_LONG=1 go test -timeout 0 ./internal/bucket -run TestSimulation -seeds=1000 -planted
//
// After adding a bug, also set UPDATE_GOLDEN=1, which records the subtest that finds it.
package bucket
