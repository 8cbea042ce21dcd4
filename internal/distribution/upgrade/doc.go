// Package upgrade converts images in place from the file layout of CNCF Distribution to the records
// of package images. The storage driver and the first versions of the "serve" command wrote the old
// layout. In that layout, a link is a small file that contains a digest. Links record the layers,
// manifests, and tags of a repository.
//
// Chunks stay where they are, and only records are written. The conversion has two phases, and can
// be interrupted at any point:
//
//  1. It writes the new records. The old ones are unchanged, so the old program still works.
//  2. It removes the old records, one repository at a time and blobs last. A repository is removed
//     only if it is unchanged since its conversion, and in an order that leaves no dangling
//     references. The next run converts any remainder again.
//
// An old program may still be running on the same groups. Its garbage collection sees only old
// records, and would remove chunks that only new records use. The conversion prevents that by
// setting format.Owners.Adopted. Images that the old program stores are converted by this run or
// the next. Old records are removed without tombstones, which would stay forever. An old registry
// can therefore bring old names back, so stop old registries first.
package upgrade
