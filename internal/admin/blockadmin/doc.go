// Package blockadmin adds, lists, and lifts registry-wide blocks. The commands and the server's
// routes share it, so that a command does the same with a configuration file as with a URL.
//
// Adding a block searches the registry once, and stores the digests that it finds, with the
// image's fingerprints. Enforcing and lifting the block need no search; see package denylist.
package blockadmin
