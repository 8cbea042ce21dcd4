// Package exposure keeps a registry from opening by accident. Logins are the section auth, access
// rules, or required client certificates. A registry without them listens only on loopback, and
// does not serve a store that has had them, unless "auth: none" says that it is open on purpose.
//
// Each store has a marker, which records its past logins. The marker is a file in the data
// directory, or a record on Elliptics groups. A cluster has both. A backup in a bucket
// carries it to the store that claims the bucket. Exports do not contain it.
package exposure

// Refusal is the error for a configuration that would open the registry by accident.
type Refusal string

func (r Refusal) Error() string { return string(r) }
