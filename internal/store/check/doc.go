// Package check implements anti-entropy repair by full scan. It lists the records of all groups in
// slices of the key space, and processes one record at a time:
//
//   - Checker.Sync compares the replicas of a record, and restores missing, outdated or damaged
//     ones from a valid replica.
//   - Checker.CheckRecord and Checker.CheckChunk find inconsistencies that crashes have left, and
//     repair those that can be repaired without data loss.
//   - Checker.Backfill copies all records to a group that was added or has lost records, and then
//     marks the group as in sync, so that it counts toward the read quorum.
//   - CatchUp copies the writes that a group has missed while it was unreachable or slow, and heals
//     damaged replicas. VerifyReplicas does the same for data that nobody reads.
//   - Rewriter corrects timestamps that a wrong clock has written.
//
// In this package, a record is any stored value, including a chunk or a log. Package kv says when a
// group is in sync. Package fsck drives the scans of the "fsck" and "scrub" commands.
package check
