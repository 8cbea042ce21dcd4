// Package elliptics is a client of Elliptics, a distributed store of records under 512-bit keys, in
// pure Go. It talks to dnet_ioserv 2.26, 2.27 and 3.0, and to the embedded node of this repository
// (package elliptics/node).
//
// # Overview
//
// A [Client] connects to the configured servers, discovers the rest of the cluster through them,
// keeps the routing table that maps keys to servers, and reconnects after failures. One per process
// is enough. A [Session], made by [Client.NewSession], holds the options of operations: groups,
// namespace, timeout and checker. It is cheap and immutable; its With methods return modified
// copies. Both are safe for concurrent use.
//
// A group holds a complete replica. Servers do not replicate; clients do: a write goes to all
// groups of the session in parallel, and a read tries them in the session's order until one
// succeeds. The session's [Checker] says how many groups must succeed: [One], [Quorum] (more than
// half; the default) or [All].
//
// A server, also called a node, has one or more backends. A backend is a store that belongs to one
// group. The backends of a group divide its keys by consistent hashing: each backend announces its
// ids, which are its positions on the group's ring. The client discovers servers by asking a
// connected server for its route list, which holds the addresses of all servers.
//
// A record has a key, data, a timestamp from the writer's clock, and 64 bits of user flags.
// [Session.Key] derives the key by hashing a name. The name itself is not stored, so there are no
// directories and no listing by name. Instead, [Session.Iterate] visits all records, and secondary
// indexes find records by their tags (see [Session.UpdateIndexes] and [Session.FindAllIndexes]).
// Servers of version 3.0 have no secondary indexes.
//
// In secondary indexes, a tag is a label that is attached to a key, and has nothing to do with
// image tags. The tagged key is called an object. The servers store indexes in records called
// tables. Each object has a table that lists its tags. Each tag lists its objects in a fixed number
// of tables, called shards.
//
// The package never writes unless asked to (a read repairs nothing without
// [Session.WithWriteBack]), never retries a request automatically, and never joins a cluster as a
// server.
//
// # Which error means what
//
// Compare with errors.Is. A request to one group fails with an [Error], which names the operation,
// the key, the group and the server. A request to several groups fails with a [GroupsError], which
// holds the error of each group.
//
//   - [ErrNotFound]: at least one group does not have the record, the record is not committed, or a
//     lookup found an empty record. [Missing] reports whether every group answered and none has the
//     record.
//   - [ErrNoRoute]: no server of the group is connected. The message lists the groups of the
//     connected servers, in case the group number is wrong.
//   - [ErrTimeout]: no packet of the reply arrived within the timeout. The request may have been
//     executed, or may still be.
//   - [ErrConnectionReset]: the connection was lost before the reply arrived. The request may have
//     been executed.
//   - [ErrConflict]: a condition of the write does not hold, because another client wrote first.
//   - [ErrNoSpace], [ErrReadOnly]: a backend accepts no writes. Reads still work.
//   - [ErrChecksum]: the record is damaged in this group. Others may have it.
//   - [ErrTooBig]: a read at or past the end of the record, or a [Session.PlainWrite] beyond the
//     size that [Session.Prepare] has reserved.
//   - [ErrTooLarge]: the reply is larger than Config.MaxReply.
//   - [ErrChanged]: the record of a [Reader] was replaced or appended to.
//   - [ErrNotSupported]: the server does not know the command, or has no backend for the group.
//   - [ErrNoIndexes]: the server has no secondary indexes.
//   - [ErrClosed]: the Client was closed.
//   - the context's error or cause, if the context ended first.
//
// If a write succeeds in too few groups for the checker, it is not rolled back in the groups where
// it succeeded.
//
// # What is safe to retry
//
// [Retry] classifies an error. What you may retry depends on the operation:
//
//   - Reads and lookups are idempotent. So are writes and removals that are repeated with the same
//     contents and timestamp. Retry them unless the result is [wire.RetryNever].
//   - Appends and compare-and-swaps are not idempotent. Retry them only if the result is
//     [wire.RetrySafe]. If it is [wire.RetryIdempotent], the write may have been executed, so read
//     the record first. [Session.Update] always reads before it writes.
//
// # Tuning
//
// Requests of all goroutines share Config.Connections connections to each server and are pipelined,
// so more goroutines increase throughput. A second connection helps when one core cannot keep up
// with the socket. Requests for one key use one connection, and the server executes them in order.
//
// Config.MaxQueued bounds the total size of the unanswered requests on each connection, which
// limits the memory that writes hold. Further requests wait, up to the timeout. Payloads are sent
// without copying and must not change before the call returns.
//
// Config.MaxReply bounds the memory that the client allocates for one reply. Read large records
// with [Session.Open], and write them with [Session.WriteChunked]. [Record.Release] returns the
// buffer of a [Session.Read] for reuse.
//
// Config.WaitTimeout bounds the time without progress, not the whole operation. A request on a slow
// link therefore takes as long as it needs, and if three groups all hang, a read waits out the
// timeout three times. Use the context to bound the whole operation. A write whose payload is
// already being sent returns only when that ends, because the connection's other requests would
// otherwise fail. Config.CheckTimeout determines how soon the client detects a frozen server or a
// new one.
//
// # Differences from the C++ library
//
//   - A read does not repair the groups in which it failed, unless [Session.WithWriteBack] is set.
//     Even then, it never overwrites a newer record.
//   - When several groups fail, the error has the reason for each group. The C++ library reports
//     only the first status, or -6 (ENXIO).
//   - An update of tags succeeds in a group when all of its tables are written in that group. The
//     C++ library instead counts the successful requests of all groups together.
//   - If no group answers for some shards of a tag, a search returns an error along with the
//     objects that it has found. The C++ library reports success.
//   - Iterators have a connection of their own, so a slow reader delays only itself.
//   - The client uses pings to detect a server that accepts requests but never replies.
//   - EXEC, NOTIFY, READ_RANGE and the commands of 2.27 are missing.
package elliptics
