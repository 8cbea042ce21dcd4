// Package api implements the OCI distribution protocol, version 1.1 and later
// additions, on package images. It also serves what clients know from Docker's
// registry API: the catalog, schema 2, and manifest lists.
//
// It contains everything that concerns HTTP, and nothing else: routes, headers,
// conditions, ranges, pages, locations, and error codes. Functions in Options
// authorize requests, receive events, and describe storage failures.
//
// Where the specifications leave a choice:
//
//   - A path is parsed from its end, since a repository may be called tags/list.
//   - Locations are absolute only if the host is configured, a proxy names the
//     scheme, the registry terminates TLS, or the client used an address of the
//     registry. A wrong guess would turn https into http.
//   - Accept matters only for a tag of an index: a client that lists image types but
//     no index gets the image for linux/amd64.
//   - Open ranges (bytes=N-) are sent more slowly after the first part, since
//     containerd reads 1 MiB of them and closes.
//   - Deadlines move while a client makes progress. Changes continue when their
//     client disconnects.
//
// Comments refer to sections of the specification
// (https://github.com/opencontainers/distribution-spec) and of RFC 9110.
package api
