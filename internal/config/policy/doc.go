// Package policy evaluates rules for repositories and tags: allow-list access control, pull rules,
// immutable tags, quotas, and retention. Rules select names with doublestar glob patterns. The
// functions depend only on their arguments: they do no I/O, keep no state, and do not read the
// clock.
package policy
