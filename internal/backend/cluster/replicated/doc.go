// Package replicated replicates a registry's data to all members of a cluster. Its KV has one
// group, so package images sees a cluster as a single replica.
//
// Records and removals go through the Raft log of package consensus. A read waits for a read
// barrier, unless the member has no quorum and the caller permits stale reads (stale.go).
//
// Chunks bypass the log. Write returns when a quorum has stored the chunk, and only then does the
// caller write the records that refer to it. A member fetches a chunk that it has missed as soon as
// a client needs that chunk. It also runs chunk comparisons in the background (Backfill): it lists
// the chunks of all members, and fetches those that it lacks.
//
// A member repairs damaged data from its peers (repair.go), reads its whole disk every 30 days
// (verify.go), and compares its records with those of its peers (compare.go). A pass is one run of
// the disk check or the record comparison over the whole range of IDs.
//
// Tools can connect directly to a member's embedded Elliptics node. Their writes are replicated
// like the registry's own (requests.go).
//
// Package store defines records, chunks, and extents.
package replicated
