// Package mirror turns a registry into a pull-through cache of upstream registries. It extends
// images.Store: missing content is fetched from upstream while the client reads it, and stored for
// later pulls.
//
// A cached tag is periodically compared with upstream. It keeps its value if upstream is
// unavailable or has deleted the tag (tags.go). It is removed if upstream deliberately refuses to
// serve it (refusals.go). When a tag moves upstream, the stored tag follows only after the new
// image is cached (update.go). Content that is requested by digest is served from the cache without
// contacting upstream, unless upstream has refused other images of the repository.
//
// With Options.Delay, a tag that has moved upstream keeps its old digest until the new image has
// waited for that delay (delayed.go and package delay). The tags of waiting images are polled
// (poll.go), and an operator can list the waiting images or release them early (waiting.go). An
// image is incomplete if such a tag still serves it, but upstream has deleted a part of it that is
// not cached. Pulls of that part are refused (incomplete.go), and reported (problems.go).
//
// A cached tag has vanished if upstream answers 404, or denies it although it accepts the mirror's
// login or serves another repository. A loss is a vanished tag, or an image that a refusal has
// removed. Losses are stored, and reported while the operator can still save their images
// (losses.go and package withdrawn).
//
// A gate is a pull rule that is enforced in the cache. The mirror fetches the signatures that its
// verdict needs (gate.go). A tag is held while it keeps its previous image, because its new image
// has not passed a gate (held.go). If the stored signatures do not suffice, the mirror fetches
// those of the manifest and of up to eight cached indexes that list it. It does so at most once for
// each check interval, and reads up to 50 referrers of each. A platform that an index supplies
// through "data" or "urls" is judged with the index. An attestation or an Ollama model has the
// configuration type of an image, so its layers are fetched to show that they hold no file system.
// For other artifacts, the mirror fetches the configuration, and for Docker's models and Flux's
// artifacts also the first layer.
//
// A missing blob is downloaded once for all clients, into an upload of this registry (download.go).
// Clients read the upload while it grows (reader.go), so a slow client does not delay other
// clients, and a broken download can be resumed. The upload is stored in parts, and the last part
// is withheld until the digest is verified. For an hour after a digest mismatch, the blob is
// proxied without being stored, because each pull would otherwise leave garbage. Ranges far ahead
// of the download are proxied too, unless their client waits with images.Blob.Await. All content is
// proxied while the storage is failing. A large download survives a restart (resume.go).
//
// An image is whole if the cache has all blobs of its manifest. Runtimes never request a layer that
// they have, so the cache completes a pulled image in the background (completion.go). A blob's
// request counts for the most recently pulled image that lists the blob (pullorder.go). A request
// for the configuration links the layers that other repositories hold, after a second. A request
// for a whole layer, also as the range "bytes=0-", downloads the missing layers one at a time,
// after five seconds. The delays let the client's own requests go first. Completion pauses while
// upstream fails, or while less than half of its pull limit is left. After a failure or a restart,
// the next pull continues it.
//
// A blob is confirmed once upstream has shown that the repository has it (confirm.go). If the cache
// has a login, only a plain GET, which is one without a range, confirms a blob for which no
// image's manifest vouches.
//
// With a login, the cache fetches new content only from repositories that Options.Private allows,
// or that an anonymous request has recently shown to be public (private.go). A repository that
// Options.Private lists gets a stored mark before its content is cached (marking.go). A marked
// repository that is no longer listed is unlisted. Its content is withheld until an anonymous
// request has shown it to be public, which clears the mark (unlisted.go). In a registry without
// upstreams, the access rules consult the marks (former.go).
//
// A public cache has no logins, and listens beyond loopback. It treats pushed content as missing
// (pushed.go), and withholds a repository with such content from readers that bypass the Mirror.
//
// If several repositories download the same blob, the first download is the leader. Each other one
// confirms the blob under its own name, and then is a joiner: it relays the leader's data to its
// clients, and mounts the verified blob (sharing.go). If upstream does not answer the leader, one
// joiner becomes its substitute.
//
// The attachments of a pulled image, that is, its signatures, SBOMs and attestations, are fetched
// in the background (attachments.go). Images can be fetched in advance (pull.go, prefetch.go) and
// blocked (blocks.go). If a cache of a single registry is reconfigured to cache several registries,
// the images that it already has are reused (legacy.go).
//
// Docker 29 aborts a pull unless it also gets the platform's BuildKit attestation and that
// attestation's referrers. They are therefore fetched in the background after a pull by any client
// (attestations.go).
//
// An absence is upstream's answer that a cached image lacks an attached tag, or has no referrers.
// Absences are stored, and repeated during an outage (absences.go), because clients that look for
// signatures abort after any other error. They are never guessed, because a follower takes a 404
// for a revocation.
//
// The package never writes to upstream, and follows deletions only if Options.FollowDeletions is
// set. Images that are no longer pulled are removed by package mirrorcache or, in a cache of a
// single registry, by a retention rule (package gc).
package mirror
