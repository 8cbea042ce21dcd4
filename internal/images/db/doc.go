// Package db defines the schema of a registry and the state transitions of its records. Packages
// images, gc, and integrity share it.
//
// Every object is a record in package store: a last-writer-wins register that is replicated to a
// quorum of the groups and deleted with a tombstone. For example, a tag is the record
// "tag:REPOSITORY:TAG", and a manifest is "manifest:REPOSITORY@DIGEST". Lists, such as the tags of
// a repository, are last-writer-wins sets stored as journals. keys.go shows the layout.
//
// The comments use these terms. A link is the record that makes a blob readable in one repository.
// A Review is a scheduled check of whether an object is garbage. A condemned record is marked for
// deletion, but a push can still revive it. A ledger is the list of everything that counts towards
// a quota, and a Claim reserves quota in a ledger. A fence is a list entry that holds only a
// timestamp. A purge removes content immediately, without the usual grace period (Options.Grace).
// Package images defines back-references, and package running defines environments.
//
// The package also parses manifests and indexes in the formats of the OCI image specification and
// of Docker's schema 2.
package db
