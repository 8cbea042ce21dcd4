// Package db defines what a registry stores and how its records change state.
// Packages images, gc, and integrity share it.
//
// Everything has a record in package store; keys.go lists the keys. A tag is the
// record "tag:REPOSITORY:TAG", a manifest "manifest:REPOSITORY@DIGEST". Lists,
// such as the tags of a repository, are journals of names.
package db
