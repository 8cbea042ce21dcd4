// Package mirror turns a registry into a pull-through cache of upstream registries. It
// extends images.Store: missing content is fetched from upstream while the client reads
// it, and stored for later pulls.
//
// A cached tag is periodically compared with upstream, and keeps its value if upstream is
// unavailable or has deleted the tag (tags.go). When a tag moves upstream, the stored tag
// follows only after the new image is cached (update.go). Content that is requested by
// digest is served from the cache without contacting upstream.
//
// A missing blob is downloaded once for all clients, into an upload of this registry
// (download.go). Clients read the upload while it grows (reader.go), so a slow client
// delays nobody, and a broken download can be resumed. The last part is withheld until the
// digest is verified. After a digest mismatch, the blob is only proxied for an hour,
// because each pull would otherwise leave garbage. Ranges far ahead of the download are
// proxied too, as is everything while the storage fails.
//
// Images can be fetched in advance (pull.go, prefetch.go) and blocked (blocks.go). Images
// that were cached for a single registry are reused after a switch to a cache of several
// registries (legacy.go).
//
// A Client (client.go) reads from a registry without caching, to import or follow it.
//
// The package never writes to upstream, and deletes tags only if Options.FollowDeletions
// is set. Package gc evicts images that are no longer pulled.
package mirror
