// Package exposure keeps a registry from opening by accident. Logins are the section auth, access
// rules, or required client certificates. A registry without them listens only on loopback, and
// does not serve a store that has had them, unless "auth: none" says that it is open on purpose.
//
// Each store has a marker, which records its past logins. The marker is the file logins.json in the
// data directory, or a record on Elliptics groups. A cluster has both, of which check-config reads
// only the file. A file that fails its checksum is evidence of logins, and the next start rewrites
// it.
//
// The marker also records the key setup, a random value from "init". A store that has had access
// rules refuses a file with another value, until the operator removes the key.
//
// # Shared storage
//
// In a cluster and on groups, the first registry that starts with logins stores the record. What
// another registry does then depends on its state:
//
//   - If it runs without logins or "none", it answers 503 within five seconds, also on /readyz,
//     until it is restarted with logins. It stays in its cluster, so the quorum holds. If it cannot
//     read the record, it remains as it was.
//   - If it runs with "none", or with logins but without access rules, it notices the marker only
//     at its restart.
//   - A new or emptied member joins the cluster, reads the record, and exits if it has no logins.
//   - If it starts while the record is unreachable, and the marker could refuse it, it answers 503
//     until it has read the record. A member without a quorum serves stale reads according to its
//     own copy of the record.
//
// # Backups
//
// A backup in a bucket carries the marker, which a recovery checks before it claims the bucket.
// That recovery, "restore --claim", and "bucket claim" add it to the store's marker. A backup
// without a marker is taken to have had logins if it holds tokens, accounts, or teams, or if its
// bucket has an audit trail. It does not reveal whether there were access rules.
//
// Drills and imports inherit no marker. If they restore teams that their configuration does not
// protect, they record only the need for access rules, so a start without logins remains possible.
package exposure

// Refusal is the error for a configuration that would open the registry by accident.
type Refusal string

func (r Refusal) Error() string { return string(r) }
