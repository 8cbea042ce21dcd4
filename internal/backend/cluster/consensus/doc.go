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
// [Records]). An entry is synced before it is acknowledged. The writes that apply an entry need no
// sync of their own, because the next sync of the log covers them.
//
// The log is a ring buffer of slots, and each slot is a record that holds one entry. The checkpoint
// is the applied index that is stored on disk; a restart replays only the entries after it.
//
// Each record stores the index of the last entry that changed it, and ignores entries up to that
// index. Entries can therefore be replayed after a crash, and a snapshot can be read while the
// records change (snapshot.go, transfer.go). The leader sends a snapshot in passes: the first pass
// has all records, and each later pass has the records that changed during the pass before. A pass
// is split into parts of a few megabytes ([SnapshotPart]).
//
// Raft assumes that disks never lose synced writes. Operators break that assumption when they roll
// a virtual machine back to an earlier state. Epochs detect such a rollback. An epoch is the run of
// entries that one leader appended, and has a random ID. The list of a log's epochs is its history
// (history.go). Every message carries a summary of the sender's log, including that history. If two
// histories contradict each other, the members in the minority stop (divergence.go).
package consensus
