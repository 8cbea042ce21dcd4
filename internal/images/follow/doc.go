// Package follow keeps local repositories in step with another registry, the source.
//
// The follower compares the state of both registries instead of consuming events, so there are no
// events that it could miss. It works in passes. Each pass lists the source's repositories and
// compares those that may have changed (pass.go). A source that runs this program offers a
// fingerprint for each repository, which shows whether the repository has changed. Any other source
// is compared in full (source.go). A comparison copies complete images and creates new tags
// (compare.go). Moves and deletions of tags are applied at the end of the pass. However, if there
// are unusually many of them, or if the source has gone back in time, they are held back until an
// operator confirms them (guard.go). If a rate limit interrupts a pass, the next pass continues it.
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
package follow
