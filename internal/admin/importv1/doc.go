// Package importv1 imports images of docker-registry 0.9 (the old registry, package v1) into the
// storage of this registry (package images). It converts each layer to a blob and each image
// description (its json file) to a configuration with history, and writes a manifest and a tag.
//
// An import has two steps. Plan reads tags, descriptions and sizes; Run reads layers. Run records
// its results in this registry's storage (state.go), so that the next run continues where the last
// one ended. A damaged image does not affect other images. The old registry is never modified.
//
// In the old registry, an image is one layer with a pointer to its parent image. The import checks
// and converts four files of each image:
//
//   - ancestry lists the image and its ancestors, and so determines the order of the layers. All
//     listed images must exist and be complete. The list must agree with their parent pointers, and
//     must have no cycle. If the file is missing, the import warns and follows the pointers.
//   - _checksum holds a SHA-256 of the json file and the layer, which must match. It may also hold
//     a tarsum, which is not checked, because a tarsum does not cover the whole archive.
//   - layer must be a complete tar archive, compressed or not. It becomes a gzip layer whose diff
//     ID is the digest of the tar. An empty archive becomes only a history entry with empty_layer
//     set.
//   - json becomes the configuration, without internal keys such as id, parent and Size. The keys
//     os and architecture default to linux and amd64. Size must match the total size of the layer's
//     files, but a mismatch is only a warning if the checksum is valid.
//
// If several Elliptics groups hold different copies of a file, the import uses the newest copy that
// is not damaged. Package v1 handles the old registry's keys, groups, and secondary indexes.
//
// Package images defines purges.
package importv1
