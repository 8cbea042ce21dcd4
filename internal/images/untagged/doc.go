// Package untagged lists, measures, and deletes the images of a repository that have no tag.
//
// The package uses these terms:
//
//   - A part is a manifest that belongs to another: an entry of an index, or an attachment.
//   - An untagged image is a manifest that has no tag and is not a part. The parts of a deleted
//     image are not untagged images, because garbage collection removes them.
//   - A leftover is an image that has lost all tags but its digest tag (images.Holds.Leftover). It
//     counts as untagged only on request.
//   - A cleanup deletes the untagged images of one repository, and can be undone as a whole. It may
//     take several calls of Delete.
//
// A cleanup deletes as retention does. It consults images.Store.Holds and the gate before
// each deletion, loses to a concurrent push, and leaves the parts to garbage collection.
package untagged
