// Package denylist decides whether an image is blocked. Pulls, pushes, the cache, previews, and
// pages all ask a List, so that they agree. The package does no I/O: images.Store stores the
// entries, and keeps a current List in memory.
//
// An Entry is one block, and its Kind says where it applies. It covers its own digest and its
// parts. A part is the digest of a manifest or of an image's configuration, or a fingerprint. A
// fingerprint is a hash of the way in which an image was built. It recognizes the copies and builds
// that are pushed after the block, even if the blocked image has been purged.
package denylist
