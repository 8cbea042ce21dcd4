// Package consensus replicates records with the Raft algorithm, using go.etcd.io/raft. There is a
// single Raft group, and every member stores every record. In this package, "group" always means
// that Raft group, and "snapshot" means a Raft snapshot. "The thesis" is Diego Ongaro's "Consensus:
// Bridging Theory and Practice" (2014).
//
// A [Member] is a state machine without goroutines, clocks, or connections. Its caller passes in
// messages and ticks, calls [Member.Advance], and performs the returned [Work]. A simulation can
// therefore run a whole group in one goroutine, in any order. A [Runner] drives a member in
// production.
//
// The log and the replicated records share one store, whose writes reach the disk in order (see
// [Records]). An entry is synced before it is acknowledged. Applying it needs no sync, because the
// next sync of the log covers it. The log is a ring buffer with one record, called a slot, for each
// entry. The checkpoint is the applied index that is stored on disk; a restart replays only the
// entries after it.
//
// Each record stores the index of the last entry that changed it, and ignores entries up to that
// index. Entries can therefore be replayed after a crash, and a snapshot can be read while the
// records change (snapshot.go, transfer.go). The leader sends a snapshot in passes: the first pass
// has all records, and each later pass has the records that changed during the pass before. A pass
// is split into parts of a few megabytes ([SnapshotPart]).
//
// Raft assumes that disks never lose synced writes. Operators break that assumption when they
// roll a virtual machine back to an earlier state. To detect this, each leader gives its run of
// entries, called an epoch, a random ID. A log's history is the list of its epochs (history.go).
// Every message carries a summary of the sender's log with that history. If two histories
// contradict each other, the members in the minority stop (divergence.go).
package consensus
