// Package denylist decides whether an image is blocked. Pulls, pushes, the cache, previews, and
// pages all ask a Judge, so that they agree. The package does no I/O of its own: images.Store
// stores the entries, keeps a current List in memory, and is the Source of manifests and
// configurations.
//
// An Entry is one block, and its Kind says where it applies. It covers its own digest and its
// parts. A part is the digest of a manifest or of an image's configuration, or a fingerprint. A
// fingerprint is a hash of the way in which an image was built, or of an artifact's content. It
// recognizes copies and builds whenever and however they arrive, even if the blocked image has been
// purged.
//
// A block of layers has blobs and their diff_ids as parts. It covers the manifests that list such a
// blob or claim such a diff_id, and it also refuses the blobs to clients.
package denylist
