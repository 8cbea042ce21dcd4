// Package follow keeps local repositories in step with another registry, the source.
//
// The follower compares the state of both registries instead of consuming events, so there are no
// events that it could miss. It works in passes. Each pass lists the source's repositories and
// compares those that may have changed (pass.go). If the source is an elliptics-registry, it offers
// a fingerprint for each repository, a hash that changes when the repository does. Any other source
// is compared in full (source.go). A comparison copies complete images and creates new tags
// (compare.go). Moves and deletions of tags are applied at the end of the pass. However, if there
// are unusually many of them, or if the source appears to have been restored to an older state,
// they are held back until an operator confirms them (guard.go).
//
// The status describes the result. Anything that the source serves but this registry would not
// serve after a failover is reported as a difference, which an operator can resolve or acknowledge
// (differences.go).
//
// If several processes share the storage, a lease selects the process that follows the source
// (follower.go), but safety does not depend on the lease. A follower reads the local tag, then the
// source's tag, and writes only if the local tag is still unchanged. A process that was paused
// therefore cannot move a tag backward.
//
// The follower is the only writer of its repositories (images.Owner). If a tag is changed locally
// nevertheless, for example by an undelete, the follower leaves that tag alone until an operator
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
//   - An attached tag belongs to an image through its name, as cosign's sha256-HEX.sig does.
//   - The owner record of a repository (images.Owner) says which source the repository follows.
//   - To promote a repository is to stop following it after a failover, so that it accepts pushes.
package follow
