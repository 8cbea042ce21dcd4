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
//   - A tag is dated if the source reveals when it was pushed. That time becomes its rank, by which
//     retention orders tags. An undated tag ranks as pushed by the import.
//   - A protected tag is any tag in the target except for the undated tags of imports. An import
//     needs the user's consent to displace it with an undated tag, or with the images of another
//     repository that shares its budget.
//   - A returning tag is one that a retention rule has deleted from the target, and that the import
//     points to the same image again. If it is undated, it keeps its earlier rank.
//
// Package images defines attached tags.
package importer
