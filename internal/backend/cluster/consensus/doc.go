// Package consensus replicates records on several members with Raft. It is one group, in which
// every member has all records.
//
// A Member has no goroutines, clocks, or connections. Its caller passes in messages and ticks,
// calls Advance, and does the work that Advance returns. A test can therefore run several
// members in one goroutine, in any order.
//
// A member keeps its log in records that it reuses. It relies on the order of changes that
// Records promises: an entry is synced before it is acknowledged, and applied without waiting,
// because the next sync of the log covers it.
//
// Each record stores the index of the last entry that changed it, and ignores entries up to that
// index. So an entry can be applied again after a crash, and records can be copied to another
// member while they change: replaying the log from the start of the copy completes it.
package consensus
