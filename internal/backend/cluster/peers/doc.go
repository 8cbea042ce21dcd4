// Package peers is the transport between the members of a cluster: HTTP/1.1 over mutual TLS 1.3.
//
// All members share a secret. Each member derives the same certificate authority from it (with
// HKDF), and uses that authority to sign its own certificate. A valid certificate therefore proves
// knowledge of the secret. Names and dates in certificates are ignored, because members are
// identified by their IDs, and small machines can boot with their clock in 1970.
//
// A [Client] sends requests to a [Server]. Concurrent requests use separate connections, so a large
// chunk delays nothing else. A [Network] knows the members' addresses and sends the Raft messages
// and snapshot parts of package consensus; [Handle] receives them.
//
// Package store defines chunks, and package images defines evicted blobs.
package peers
