// Package upgrade makes images of what CNCF Distribution keeps in the same storage:
// with the storage driver, or with the first versions of serve, which were
// Distribution's application. They stored files and directories; package images has
// a record for each thing.
//
// Chunks stay where they are, and only records are written. Two steps make it safe
// to end it at any moment:
//
//   - Everything gets its new records. The old ones stay as they are, so that the
//     old program could go on.
//   - Repository by repository, and the blobs last, the old records are removed:
//     only if a repository is still what was converted, and in an order that leaves
//     whole what is left. That is converted again by the next run.
//
// An old program may still run on a cluster. Its garbage collection finds old
// records alone; what images have taken over is marked so that it stays: see
// format.Owners. What it pushes meanwhile is converted, too, or by the next run.
// Old records are deleted without tombstones, which would stay forever, so old names
// can come back: stop old registries first.
package upgrade
