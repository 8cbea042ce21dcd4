// Package kv defines the key-value interface that a storage backend implements. Package quorum
// builds replicated registers and logs on it, and package kvtest has the contract tests.
//
// A backend implements Store, and any of the optional interfaces. Callers detect those with a type
// assertion, and fall back to the methods of Store.
//
//	interface     purpose                                  local  cluster  groups
//	Store         read, write and remove one key           yes    yes      yes
//	Scanner       enumerate all records                    yes    yes      yes
//	LocalStore    read a chunk without a request           yes    yes      yes
//	LocalWriter   write a chunk without copying it         yes    yes      no
//	Salvager      read the intact parts of a damaged log   yes    yes      yes
//	Batcher       send several requests at once            no     yes      yes
//	SelfRepairer  count the backend's own repairs          no     yes      no
//	Placer        move records when nodes join or leave    no     no       yes
//	SyncTracker   detect that a group has lost records     no     no       yes
//
// The local and cluster backends present a single group; the cluster replicates it with Raft. Only
// the groups backend leaves replication to package quorum.
//
// Options of a single operation travel in its context: AsOf, WithStaleReads, UseReserve, Reclaim and
// RequireAllNodes.
package kv
