// Package kv defines the key-value interface that a storage backend implements. Package quorum
// builds replicated registers and logs on it, and package kvtest has the contract tests.
//
// A group is one complete replica of the data. It is "in sync" if it still has every write that it
// has acknowledged. It is balanced if each record is on the node that owns its ID; any other record
// is misplaced. In this package, a record is any value that is stored under a key, including a
// chunk or a log. The ID of a record is a hash of its key and a namespace. Namespaces let several
// registries share the same servers.
//
// There are three backends: "local", "cluster", and "groups". The first two present a single group,
// which the cluster replicates with Raft. Only the groups backend leaves replication to package
// quorum. Every backend implements Store, and some of these optional interfaces:
//
//	interface     purpose                                local  cluster  groups
//	Batcher       send several requests at once          yes    yes      yes
//	Deferrer      let several writes share a sync        yes    no       no
//	IdleReporter  tell whether the registry is busy      no     no       yes
//	LocalWriter   write a chunk without copying it       yes    yes      no
//	Watcher       detect a change without reading        yes    yes      no
//	Placer        move records when nodes join or leave  no     no       yes
//	SyncTracker   detect that a group has lost records   no     no       yes
//
// The first five are optimizations: without them, callers use the methods of Store. If a backend is
// safe only with an optional interface, its Properties say so, and CheckProperties verifies that
// the interface is present.
//
// Five options apply to a whole operation, and so travel in its context: its read time (AsOf), its
// permission for stale reads (WithStaleReads), its Priority on a full disk, reads from all groups
// at once (ReadEagerly), and deferred durability (WithDeferral). A sixth option, Salvaging, applies
// only to Store.ReadID.
//
// An error for which IsDamage is true concerns one value in one group. It may still end without a
// write, as when a bad sector becomes readable again.
package kv
