// Package groups implements replica.Store and replica.Placer on an
// elliptics.Client. It limits the requests to each group, and finds the records
// on the nodes of a group: when nodes join, leave or fail, keys get new owners,
// but their records stay on the old ones. Package replica handles majorities
// and the order of groups.
//
// Each group has a placement, which reads notes: a journal that is stored on
// every node of the group, regardless of the owner of its key. Notes record the
// ids of the group, the routes for which it was last balanced, and whether a
// registry has written with other routes since. A registry notes a change
// before its first write with the new routes. It reads the notes when its
// routes change, every 30 seconds, and before it removes records.
//
// While a group is balanced, requests go only to the owner of a key. Otherwise
// (spread.go) a read returns the newest version of a record on any node, the
// union of the entries of a journal, or a chunk from the node that has it.
// Before a conditional write, the newest version is copied to the owner, which
// then checks the condition. No record is removed. If a node is down that owns a
// key, or has owned it since the group was balanced (rings.go), a read fails, and
// never returns "not found" or an older version.
//
// A move (move.go) copies a record to its owner by timestamp, or appends the
// entries that the owner lacks; reads it there; and replaces the old one with
// an empty record by compare-and-swap. The old record is not deleted, because
// DEL is unconditional and an append with old routes may still arrive. Such an
// append turns the empty record into a journal again, which the next scan
// finds.
//
// A node that leaves (departures.go) gets the id just below that of another
// node, and so owns only one of 2^512 ids. It stays connected while its records
// are moved to the other nodes. Departures are noted in a separate journal,
// which the registries of all namespaces read.
//
// A registry may learn of a new node only after checktimeout, and may return
// outdated tags until then. Therefore merge waits for three such periods after
// the last change.
package groups
