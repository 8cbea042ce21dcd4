// Package api implements the OCI distribution specification, version 1.1 and later additions, on
// top of package images. It also serves the catalog, schema 2 manifests, and manifest lists of
// Docker's registry API.
//
// The package contains only the HTTP layer: routes, headers, conditional and range requests,
// pagination, Location URLs, and error codes. Callbacks in Options authorize requests, receive
// events, and describe storage failures.
//
// Where the specifications leave a choice, the package decides as follows:
//
//   - A path is parsed from its end, because a repository may be named tags/list.
//   - Location URLs are absolute only if the client's scheme is known, because a wrong guess would
//     turn https into http. It is known if the host is configured, a proxy reports the scheme, the
//     registry terminates TLS, or the client has connected directly to the registry's address.
//   - Accept matters only when a tag points to an index: a client that accepts image manifests but
//     no index gets the image for linux/amd64.
//   - The start of an open-ended range (bytes=N-) is sent with short pauses, because containerd
//     reads only 1 MiB of such a range and then closes the connection.
//   - Deadlines are extended while a client makes progress. Blob writes continue after their client
//     disconnects.
//
// Quoted section titles in comments refer to the OCI distribution specification
// (https://github.com/opencontainers/distribution-spec). Section numbers refer to the RFC that the
// comment names.
//
// Package images defines followers, fingerprints, and evicted blobs.
package api
