// Package kv defines the key-value interface that a storage backend implements. Package quorum
// builds replicated registers and logs on it, and package kvtest has the contract tests.
//
// A group is one complete replica of the data. It is "in sync" if it still has every write that it
// has acknowledged. In this package, a record is any value that is stored under a key, including a
// chunk or a log. The ID of a record is the hash of its key and of a namespace, which lets several
// registries share the same servers.
//
// A backend implements Store. The other interfaces of this package extend it:
//
//	interface    purpose                                local  cluster  groups
//	Batcher      send several requests at once          no     yes      yes
//	LocalWriter  write a chunk without copying it       yes    yes      no
//	Watcher      detect a change without reading        yes    yes      no
//	Placer       move records when nodes join or leave  no     no       yes
//	SyncTracker  detect that a group has lost records   no     no       yes
//
// The first three only save work, so callers fall back to the methods of Store. A backend whose
// safety depends on an extension says so in its Properties, which CheckProperties enforces.
//
// The local and cluster backends present a single group; the cluster replicates it with Raft. Only
// the groups backend leaves replication to package quorum.
//
// Three options apply to a whole operation, and so travel in its context: its read time (AsOf), its
// permission for stale reads (WithStaleReads), and its Priority on a full disk.
package kv
