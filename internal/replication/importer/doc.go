// Package importer copies images into a registry from files, from the backup in a bucket, or from
// another running registry. The target may keep serving during an import. The code that opens the
// files is in internal/admin/export, whose tests also cover this package.
//
// The package uses these terms:
//
//   - The source is what an import reads, and the target is the registry that it writes to.
//   - The state file of an export holds what an OCI layout cannot, such as tag histories, blocked
//     images, and tokens (see package statefile).
//   - An incremental export lists all images, but omits the blobs that earlier exports contain.
//   - A returning tag is one that a retention rule has deleted from the target, and that the import
//     points to the same image again. It keeps its earlier push time, so that it displaces no newer
//     tag. Every other tag counts as pushed by the import.
//
// Package images defines attached tags.
package importer
