// Package rootfs lists the files of a container image without unpacking it. ReadLayer lists one
// layer, Merge applies the layers as the OCI image specification describes, and Compare finds the
// differences between two results.
//
// A whiteout is an entry that deletes a path of the lower layers. An opaque whiteout deletes
// everything that the lower layers have in its directory.
//
// Like containerd and Podman, Merge follows a symbolic link in an entry's path only if the same
// layer has written that link. Runtimes depart from the specification for four rare forms, which
// Merge records, so that the pages can show a notice:
//
//   - After an opaque whiteout in the root directory, they may keep the files of the lower layers.
//   - If a directory is both deleted and created, they may keep its older files.
//   - If a hard link has its own mode or owner, they may apply those to all names of the file.
//   - The character device 0:0 may hide its path.
//
// The content of a file with hard links counts once, under its oldest name. In a comparison, it
// counts under a name that both images have, so adding a hard link changes no size.
//
// Layers are untrusted, so Limits bounds the memory and the time that they can take. All work is
// bulk work (see package bulk), and ends with its context.
package rootfs
