// Package v1 reads and writes the storage of docker-registry 0.9, the Python registry for images in
// Docker's v1 format. The comments in this package call docker-registry 0.9 the old registry, and
// its Elliptics driver the old driver. The package is named after that image format, and is not a
// version of this module.
//
// Store keeps files in the same layout as the old driver, so both can use one cluster during a
// migration. Store also has methods that interpret these files as images and repositories.
//
// A file is one record whose key is its path, in the driver's namespace. An empty file has the
// content `EMPTY`, and a directory is a record with the content `DIRECTORY`. Every record is in two
// of Elliptics' secondary indexes: the index `docker`, and the index named after the path of its
// parent directory. Both index entries hold the record's path. To list a directory, Store queries
// the intersection of the two indexes.
//
// Store differs from the old driver in these ways:
//
//   - A file's content may be exactly `EMPTY` or `DIRECTORY`.
//   - Removing a directory removes everything in it.
//   - Unreachable storage is an error, not a missing file.
//   - If PutStream fails, the incomplete file is removed.
//   - Groups that missed a part of a streamed file are not read.
//   - Listings merge all groups.
//
// This package does not convert images. The command "elliptics-registry import-v1" does.
package v1
