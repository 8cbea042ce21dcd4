// Package follow keeps local repositories in step with another registry, the source.
//
// The follower compares the state of both registries instead of consuming events, so it cannot miss
// an event. It works in passes. Each pass lists the source's repositories, and compares those that
// may have changed (pass.go). If the source is an elliptics-registry, it reports a fingerprint for
// each repository. With any other source, each pass compares every repository (source.go).
//
// A comparison copies complete images and creates new tags (compare.go). Moves and deletions of
// tags wait until the end of the pass. They need an operator's confirmation if there are unusually
// many of them, or if the source appears to have been restored to an older state (guard.go).
//
// The follower's status reports differences: anything that the source serves, but that this
// registry would not serve after a failover. An operator can resolve or acknowledge each difference
// (differences.go).
//
// The follower refuses what the source blocks, until the source says that it has lifted the block
// (blocks.go).
//
// Each site keeps what the other one uses: the follower reports its pulls to the source (pulls.go),
// and keeps the untagged images that the source still has (keeper.go).
//
// If several processes share the storage, a lease selects the one that follows the source
// (follower.go). Safety does not depend on the lease. A follower reads the local tag, then the
// source's tag, and writes only if the local tag is still unchanged. A process that stalls and
// loses its lease therefore cannot move a tag backward.
//
// Normally, only the follower writes to its repositories (images.Owner). If a tag is changed
// locally anyway, for example by an undelete, the follower leaves that tag alone until an operator
// runs "follow resume" (operator.go).
//
// The package uses these terms:
//
//   - A poll is one complete check of the source. It normally takes a single pass. If a rate limit
//     interrupts that pass, further passes continue the same poll.
//   - An inventory is the list of a repository's tags. The inventory of an elliptics-registry also
//     has the tags' digests and all referrers.
//   - The search for referrers is the hourly check of each image for new referrers. It is needed if
//     the source's inventory has no referrers.
//   - A signature is revoked if the source has deleted it, but still has the signed image.
//   - A routine change is a deletion by the source's retention, or a move of a tag such as latest.
//   - A repository is unlisted if the source no longer offers it. It is emptied if the source has
//     deleted all its images, and has vanished if the reason is unknown (unlisted.go).
//   - A pattern is unlistable if the source does not list its repositories, although it lists those
//     of another pattern. The follower leaves these repositories alone.
//   - A delta describes a layer by its differences from a base, which is a similar layer that this
//     registry has. If a delta fails in any way, the layer is downloaded as usual (deltas.go).
//   - The owner record of a repository (images.Owner) says which source the repository follows.
//   - To promote a repository is to stop following it after a failover, so that it accepts pushes.
//
// Package images defines attached tags and fingerprints.
package follow
