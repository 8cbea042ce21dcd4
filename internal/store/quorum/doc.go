// Package quorum implements majority quorum replication over groups of servers.
//
// A kv.Store addresses one group at a time, and Groups combines its groups. A write is acknowledged
// when a majority has it. There are four kinds of values:
//
//   - Records (ReadRecord, WriteRecord) are last-writer-wins registers with read repair, as in the
//     ABD algorithm: a read writes the newest version to a majority before it returns.
//   - Ballots (Decide, Replace) provide compare-and-swap across groups with CASPaxos.
//   - Logs (AppendLog, ReadLog, ReadTails) are append-only. The caller, which knows the format of
//     the entries, merges the replicas.
//   - Chunks (WriteChunk, ReadBlocks) are immutable, so one valid replica is enough. Reads are
//     hedged, and restore lost replicas in the background. A chunk is identified by its number and
//     by its extent, which is the sequence of chunks that one writer has sent (format.Extent).
//
// Writes go to all groups. Once a majority has answered, a write waits up to StraggleGrace for the
// slower groups, and then lets them finish in the background. A group that exceeds this time is
// called lagging, and later operations do not wait for it. A record is missing only if a majority
// reports it missing, and logs are read from all groups. A read repairs outdated or damaged records
// before it returns, because a later read could otherwise return an older version. If full disks
// refuse the repair, the read returns the newest version that a majority already has.
//
// A group is "in sync" if it still has every write that it has acknowledged (kv.SyncState). A group
// that has lost records is not part of the read quorum until it is backfilled (syncstate.go). All
// kinds of requests share one estimate of the groups' latency (health.go). The package caches no
// stored data, and removes nothing on its own.
package quorum
