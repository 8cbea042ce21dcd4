// Package policy evaluates rules for repositories and tags: access, immutable
// tags, quotas and retention. Its functions depend only on their arguments: they do
// no I/O, keep no state, and do not read the clock.
package policy
