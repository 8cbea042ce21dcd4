// Package rootfs lists the files of a container image without unpacking it. ReadLayer lists one
// layer, Merge applies the layers as the OCI image specification describes, and Compare finds the
// differences between two results.
//
// A whiteout is an entry that deletes a path of the lower layers. An opaque whiteout deletes
// everything that the lower layers have in its directory.
//
// Layers are untrusted, so Limits bounds the memory and the time that they can take. All work is
// bulk work (see package bulk), and ends with its context.
package rootfs
