// Package quorum implements majority quorum replication over groups of servers.
//
// Each request to a kv.Store goes to one group. The type Groups sends a request to several groups,
// and combines their answers. There are four kinds of values:
//
//   - Records (ReadRecord, WriteRecord) are last-writer-wins registers with read repair, as in the
//     ABD algorithm. A record is missing only if a majority reports it missing.
//   - Ballots (Decide, Replace) provide compare-and-swap across groups with CASPaxos. A ballot is
//     the acceptor state of one group.
//   - Logs (AppendLog, ReadLog, ReadTails) are append-only, and are read from all groups. The
//     caller, which knows the format of the entries, merges the replicas.
//   - Chunks (WriteChunk, ReadBlocks) are immutable, so one valid replica is enough. Reads are
//     hedged, and restore lost replicas in the background. The chunks that one writer has sent form
//     an extent (format.Extent). A chunk is identified by its extent and its number.
//
// A write goes to all groups, and is acknowledged when a majority has it. It waits up to
// StraggleGrace for the slower groups, and then lets them finish in the background. A group that
// exceeds this time is called lagging, and later operations do not wait for it. All kinds of
// requests share one estimate of the groups' latency (health.go). A group that consistently answers
// later than the others is called distant, and is read last (distance.go).
//
// The writes that a lagging group cannot take at once wait in memory (backlog.go). If a group
// misses a write (missed.go), or if a writing process is killed (writers.go), a stored gap mark
// (marking.go) lets the group catch up later.
//
// If a read finds outdated or damaged copies of a record, it writes the newest version to a
// majority before it returns. A later read could otherwise return an older version. If this repair
// fails because disks are full, the read returns the newest version that a majority already has.
//
// A group that is not in sync (see package kv), because it has lost records, is not part of the
// read quorum until it is backfilled (syncstate.go).
//
// The package caches no stored data, and removes nothing on its own.
package quorum
