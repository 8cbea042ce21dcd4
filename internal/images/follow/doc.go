// Package follow keeps local repositories in step with another registry, the source.
//
// The follower compares state, so there are no events to lose. Each pass lists the source's
// repositories and compares those that may have changed (pass.go). A source that runs this
// program offers a fingerprint for each repository; any other is compared in full
// (source.go). A comparison copies complete images and creates new tags (compare.go). Moves
// and deletions are applied at the end of the pass, unless there are unusually many or the
// source has gone back in time; an operator must then confirm them (guard.go).
//
// A lease selects the process that follows (follower.go), but safety does not depend on it.
// A follower reads the local tag, then the source's tag, and writes only if the local tag is
// still unchanged. A process that was paused therefore cannot move a tag backward.
//
// The follower is the only writer of its repositories (images.Owner). If a tag is changed
// locally nevertheless, as by an undelete, the follower leaves it alone until an operator
// resumes it (operator.go).
package follow
