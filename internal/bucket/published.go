package bucket

import (
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These methods tell the evictor which blobs the backup protects. A copy of this registry that
// lacks a blob's record still keeps the blob's object while a snapshot names it.

// setPublished notes that a snapshot of a scan has been written.
func (u *uploader) setPublished(branch string, scan uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.branch, u.published = branch, scan
}

// publishedInventory returns the inventory if a snapshot on a branch has confirmed it, or else nil.
func (u *uploader) publishedInventory(branch string) *inventory {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.branch != branch {
		return nil
	}
	return u.inventory
}

// has is like inventory.has, for an inventory that the uploader may be changing.
func (u *uploader) has(inv *inventory, d digest.Digest, size int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return inv.has(d, size)
}

// isPublished reports whether a snapshot names a blob, and the blob has been uploaded.
func (u *uploader) isPublished(packedDigest string, size int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	scan := u.named[packedDigest]
	return u.branch != "" && scan > 0 && scan <= u.published && u.inventory.blobs[packedDigest].size == size
}

// isPending reports whether a blob is waiting for its upload.
func (u *uploader) isPending(packedDigest string) bool {
	d, _ := db.UnpackDigest(packedDigest) // No upload has an invalid digest.
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.pending[d] != nil
}

// unpublish makes isPublished false for a blob, and reports whether it had been named.
func (u *uploader) unpublish(d digest.Digest) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, named := u.named[db.PackDigest(d)]
	delete(u.named, db.PackDigest(d))
	return named
}
