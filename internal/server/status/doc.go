// Package status computes the problems that the command "status" shows, and feeds the metrics. The
// file sources.go lists the checks, except for those of package traffic.
//
// A check reports a fact that the server knows, and follows these rules:
//
//   - A healthy registry has no problem. A condition that may be deliberate is a notice, or can be
//     dismissed. One that is normal for a while has a grace period.
//   - A critical problem pages, so it must mean that clients are failing or data is being lost.
//   - The status is never more optimistic than /readyz, or than the last fsck.
//   - A failure that causes no error, such as a silent upstream or a lagging backup, is only a
//     suspicion until the check has sent a request of its own.
//   - Following a remedy literally ends the problem. It never loses data, stops another registry,
//     or brings back a revoked right.
package status
