// Package node implements the server side of the Elliptics protocol on a durable local store. A
// process embeds it to get a single-node cluster without running dnet_ioserv. Clients of protocol
// versions 2.26 and 3.0, including the original ones, use it like a real server.
//
// A [Node] has one or more backends. Each is a directory that belongs to one group. The embedding
// process uses [Node.Read], [Node.Write], and [Node.Remove], or connects a client with [Node.Dial].
//
// Other processes are called external clients. They connect over a Unix socket, if they run as the
// same user, or over TCP, if it is enabled. The protocol has no authentication. External clients
// are isolated from each other and from the embedding process, so a slow, silent, or hostile one
// hurts only itself.
//
// The documentation of package elliptics explains the ring, and the objects, tags, tables, and
// shards of secondary indexes. A large record can be written in steps: a prepare reserves its
// space, plain writes fill in its parts, and a commit makes it visible.
//
// Requests for one key are executed in arrival order, unless they have the flag NOLOCK. In-process
// calls are atomic, and all clients see them in the same order. A write is acknowledged when it is
// as durable as the backend's sync mode requires. The next request for the key starts without
// waiting for that acknowledgement, so several writes of one key can share a disk sync.
//
// # Differences from dnet_ioserv
//
// A node does not join other servers, forward requests, run application code (EXEC), remove ranges
// (DEL_RANGE), or keep a memory cache. Clients cannot stop it or change its log level. It refuses
// a connected client's IOCompareAndSwap on a record that is larger than [Config.MaxRequest].
//
// If a write begins past the end of a record, the gap reads as zeros, whereas dnet_ioserv returns
// stale bytes. The node refuses a commit beyond the reserved size, whereas dnet_ioserv accepts it
// and then cannot read the record. The node never loses concurrent changes of an object's tags,
// whereas dnet_ioserv can.
//
// If the data of a prepare does not fit into the reserved space, the record stays unchanged. A
// successful prepare of an existing record keeps the old bytes. Until the commit, further writes
// report size 0, whereas dnet_ioserv reports the old size. An append to a prepared record begins at
// offset 0.
//
// Otherwise, the node gives the same replies as real servers gave in the traffic that was recorded
// for the tests. wire/testdata/vectors/README.md lists the exceptions.
//
// # Memory and slow clients
//
// Request payloads share a budget of 64 MiB, and reply payloads share another. When the request
// budget is used up, further requests wait in the socket. One connection has at most 8 MiB of
// payloads waiting to be sent. External clients have separate budgets, with these rules:
//
//   - A header that announces a payload takes no memory until the payload's bytes arrive.
//   - A client counts as new until it has proved to be fast, by sending a payload of more than 64
//     KiB or by reading 16 MiB of replies. A new client gets the buffer for a large request only
//     after it has sent the first 64 KiB. It reads large records in pieces of 256 KiB, and competes
//     for memory only with other new clients.
//   - While another request waits for memory, a slow sender loses its buffer, and its request fails
//     with ErrAgain. A sender is slow if it pauses for 250 ms, or sends less than 256 KiB per
//     second. In the same situation, a client that does not read its replies is disconnected.
//   - While no request waits for memory, a client has one minute to send each part of a request.
//
// Long reads (checksums, comparisons, iterators, and bulk reads) let other requests run after each
// piece. In-process requests have priority. While they are running, a long read of an external
// client sleeps after each piece, for three times as long as that piece took.
//
// # Files
//
//   - listen.go, conn.go, outbox.go: connections, with their readers and writers
//   - dispatch.go, request.go, keyqueue.go, short_reads.go: scheduling of requests
//   - receive.go, memory.go, pace.go, slots.go: payload memory and throttling of slow clients
//   - records.go, record.go: the in-process API
//   - ring.go, backend.go, ids.go: routing of requests to backends
//   - iterators.go, index_table.go: code that several commands share
//   - datadir.go: the data directory, and how other processes find its node
//   - one file for each command
package node

// The rules for locks are:
//
//   - The lock order is backend.control, Node.mu, and then conn.mu or outbox.mu.
//   - A goroutine that holds keyShard.mu, backend.mu, iterators.mu, or iterator.mu takes no other
//     lock.
//   - Only conn.notifying may be held during socket I/O. It orders the notifications to one client.
