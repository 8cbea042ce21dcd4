// Package importv1 imports images of docker-registry 0.9 (the old registry, package v1) into the
// storage of this registry (package images). It converts each layer to a blob and each image
// description (its json file) to a configuration with history, and writes a manifest and a tag.
//
// An import has two steps. Plan reads tags, descriptions and sizes; Run reads layers. Run records
// its results in this registry's storage (state.go), so that the next run continues where the last
// one ended. A damaged image does not affect other images. The old registry is never modified.
//
// The files of the old registry are checked and converted as follows:
//
//   - ancestry: all images must exist and be complete, the list must match the parents, and there
//     must be no cycle. It determines the order of layers. If the file is missing, the parent
//     fields of the images determine the order, and the import warns.
//   - _checksum: a sha256 of the json and the layer must match. A tarsum is not checked, because it
//     does not cover the whole archive.
//   - layer: must be a complete tar archive, compressed or not. It becomes a gzip layer whose
//     diff ID is the digest of the tar. An archive without entries becomes only a history entry
//     that is marked as empty_layer.
//   - json: Size must match the files of the layer; a mismatch is only a warning if the checksum is
//     valid. All keys except internal ones such as id, parent and Size become the configuration; os
//     and architecture default to linux and amd64.
//
// If several Elliptics groups hold different copies of a file, the import uses the newest copy that
// is not damaged. Package v1 handles the old registry's keys, groups, and secondary indexes.
package importv1
