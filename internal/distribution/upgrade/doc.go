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
// Stop old registries before the conversion. It removes old records without leaving tombstones,
// because those would stay forever. A running old registry could therefore bring old names back.
//
// Two safeguards apply if an old registry keeps running on the same groups anyway:
//
//   - The images that it stores are converted by this run or the next.
//   - Its garbage collection sees only old records, so converted chunks look unused to it. The
//     conversion sets format.Owners.Adopted, which keeps it from removing these chunks.
package upgrade
