// Package v1 reads and writes the storage of docker-registry 0.9, the Python registry for images of
// Docker's v1 format, as its Elliptics driver laid it out. Store is compatible with that driver, so
// that both can use one cluster during a migration. Its methods for images and repositories
// interpret the files.
//
// The comments in this package call docker-registry 0.9 the old registry, and its Elliptics driver
// the old driver.
//
// A file is one record whose key is its path, in the driver's namespace. Each file is in two of
// Elliptics' secondary indexes: the index `docker`, and the index named after the path of its
// directory. Both entries hold the file's path as their data, so the intersection of the two
// indexes lists a directory. Each directory is a record with the content `DIRECTORY`, and is
// indexed in the same way. An empty file has the content `EMPTY`.
//
// Differences from the Python driver: a file's content may be exactly `EMPTY` or `DIRECTORY`;
// removing a directory removes everything in it; unreachable storage is an error, not a missing
// file; if PutStream fails, the incomplete file is removed; groups that missed a part of a streamed
// file are not read; and listings merge all groups.
//
// This package does not convert images. It depends on neither Distribution nor package store, and
// the storage of current images does not depend on it.
package v1
