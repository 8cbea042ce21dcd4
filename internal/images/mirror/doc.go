// Package mirror makes a registry a pull-through cache of others. It extends the
// Store of package images: missing content is fetched from the mirrored registry
// while the client reads it, and stored for the next time.
//
// A cached tag is regularly compared with the mirrored registry, and keeps its
// value if that is unavailable or no longer has the tag. Cached content is served
// without the mirrored registry. A blob is fetched once for all waiting clients,
// verified before its last bytes are sent, and resumed after a broken connection.
//
// A missing blob becomes an upload of this registry (download.go), which clients
// read while it grows (reader.go), so nobody waits for a slow client. Its last
// part is held back until the digest was verified. A blob with wrong content is
// only passed on for an hour, since each pull would otherwise leave a copy. A
// range far ahead of the download is fetched separately for its client, and so is
// everything while the storage fails.
//
// Images can be fetched in advance (pull.go, prefetch.go), and blocked
// (blocks.go). A storage that was the cache of a single registry keeps its images
// when it becomes that of several (former.go).
//
// The package pushes nothing, and deletes nothing unless Options.FollowDeletions
// is set: retention rules remove images that are no longer pulled.
package mirror
