// Package groups implements kv.Store and kv.Placer on Elliptics servers. It addresses one group at
// a time; package quorum forms the quorums.
//
// Within a group, keys are partitioned by consistent hashing: a node owns the keys from each of its
// ids up to the next id on the ring. When nodes join, leave or fail, keys get new owners, but their
// records stay where they are until the group is rebalanced. After a mere restart, a registry does
// that by itself. Otherwise, it takes the "merge" command.
//
// # Terms
//
//   - A group is balanced if every record is on the owner of its key.
//   - The routes are the client's current map from ids to connected nodes.
//   - A node is missing if it belongs to the group, but is not connected.
//   - A write is diverted if it goes to another node because the owner of its key is missing.
//   - A node was wiped if it has lost its records. Disk markers (markers.go) reveal that.
//   - A ring's fingerprint is a hash of its ids.
//   - A journal is a record that grows by appends, such as a list (see format.IsLog). The copies of
//     a journal are merged, whereas for any other record the newest version wins.
//
// # The topology log
//
// Every node has a copy of the topology log (topology.go). The log records the ids of the group,
// the fingerprint of the ring for which the group was last balanced, and the group's sync state
// (syncstate.go). A registry logs a ring change before its first write with the new ring. It reads
// the log when its routes change, every 30 seconds, and before it removes records. From the log and
// the routes, it builds its view of the group (view.go).
//
// # Unbalanced groups
//
// While a group is balanced, requests go only to the owner of a key. Otherwise these rules apply
// (unbalanced.go):
//
//   - A read returns the newest version of a record on any node, the union of the entries of a
//     journal, or a chunk from any node that has it.
//   - Before a conditional write, the newest version is copied to the owner, which then checks the
//     condition.
//   - No record is removed.
//   - A read fails if a missing node has owned the key since the last rebalancing (rings.go). It
//     could otherwise wrongly return "not found" or an older version.
//
// # Diverted writes
//
// A node can be missing for one registry only, while the others read from it. They would not see a
// diverted version of a record, and across a network partition they cannot be told. So only chunks
// are diverted (divert.go), and any other write fails if a read of its key would. A chunk has no
// older version, and a reader that misses it on its owner asks every node.
//
// No scan may declare the group balanced although it has missed an acknowledged chunk. The rule
// "announce, then read" ensures that without clocks:
//
//   - A scan announces itself in the log of every node, and then lists the node's records.
//   - A registry diverts a chunk to a node, and then reads that node's log. If a scan was announced
//     after the last ring change, it logs the change again, which voids the scan's result.
//
// # Rebalancing
//
// Rebalancing (move.go) copies a record to its owner, unless the owner's version is newer. For a
// journal, it appends the entries that the owner lacks. It verifies the result, and then replaces
// the old record with an empty one by compare-and-swap. Deleting the old record would be unsafe,
// because a registry with old routes may still append to it, and Elliptics has no conditional
// delete. A late append turns the empty record into a journal again, which the next scan finds.
//
// A registry may need up to one checktimeout (a setting) to learn of a new node, and may return
// outdated tags until then. Rebalancing therefore waits for three times that long after the last
// ring change. This wait is the propagation window.
//
// A leaving node (departures.go) gets the id just below that of another node, so that it owns only
// one of 2^512 keys. It stays connected while its records are moved.
package groups
