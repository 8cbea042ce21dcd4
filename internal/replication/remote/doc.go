// Package remote reads from other registries. It never writes to them. In this package, "upstream"
// means the registry that is being read.
//
// An Endpoint sends single requests. It authenticates, respects rate limits, refuses redirects from
// a public registry to private addresses, and removes credentials from errors. It repeats a request
// only to renew a login, if a blob's headers are overdue, or after a burst: a few requests that
// exceed a limit per second. The pull-through cache uses an Endpoint directly, because its clients
// retry for themselves.
//
// A heartbeat is a request for the base path of the API while the headers of a blob are
// outstanding. As long as upstream answers heartbeats, it is busy rather than down (headers.go).
// It may also have lost the request, which is therefore sent once more (resend.go).
//
// A Client adds retries and deadlines, and reports content as missing only if the registry's
// response proves it. Importing and following use a Client.
//
// Both read blobs with Endpoint.Download. A download begins as a stream: one unbuffered response
// with the rest of the blob. If the stream is slow, the download takes steps, each of which doubles
// its connections (ramp.go). The first step is the probe: a single range, with its own connection
// and buffer, beside the stream. If the probe raises the total speed, ranges take over. Otherwise,
// the verdict is bad, and no download from that upstream probes for a while (link.go). If a range
// fails repeatedly, the download returns to a stream.
package remote
