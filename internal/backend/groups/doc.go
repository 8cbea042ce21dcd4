// Package groups implements kv.Store and kv.Placer on Elliptics servers. It addresses one group at
// a time; package quorum forms the quorums.
//
// Within a group, keys are partitioned by consistent hashing: a node owns the keys from each of its
// ids up to the next id on the ring. When nodes join, leave or fail, keys get new owners, but their
// records stay where they are until the "merge" command rebalances the group. A group is balanced
// if every record is on the owner of its key. The routes are the client's current map from ids to
// connected nodes. A node is missing if the group is known to have it, but it is not connected.
//
// A journal is a record that grows by appends, such as a list (see format.IsLog). The copies of a
// journal are merged, whereas for any other record the newest version wins.
//
// The topology log (topology.go), of which every node has a copy, records the ids of the group and
// the ring for which it was last balanced. It identifies a ring by its fingerprint, a hash of its
// ids. A registry logs a ring change before its first write with the new ring. It reads the log
// when its routes change, every 30 seconds, and before it removes records. What it concludes from
// its routes and the log is its view of the group (view.go).
//
// While a group is balanced, requests go only to the owner of a key. Otherwise (unbalanced.go), a
// read returns the newest version of a record on any node, the union of the entries of a journal,
// or a chunk from any node that has it. Before a conditional write, the newest version is copied to
// the owner, which then checks the condition. No record is removed. If a node that has owned a key
// since the last rebalancing is unreachable (rings.go), reads of that key fail instead of returning
// "not found" or an older version.
//
// Rebalancing (move.go) copies a record to its owner unless the owner's version is newer, or
// appends the journal entries that the owner lacks. It verifies the result, and then replaces the
// old record with an empty one by compare-and-swap. It does not delete the old record, because DEL
// is unconditional and an append with old routes may still arrive. Such an append turns the empty
// record into a journal again, which the next scan finds.
//
// A leaving node (departures.go) gets the id just below that of another node, so that it owns only
// one of 2^512 keys. It stays connected while its records are moved.
//
// A registry may need as long as the setting checktimeout to learn of a new node, and may return
// outdated tags until then. Rebalancing therefore waits for three such periods after the last ring
// change. This wait is the propagation window.
//
// The topology log also holds the group's sync state (syncstate.go). Disk markers (markers.go)
// reveal a node that was wiped, which means that it has lost its records.
package groups
