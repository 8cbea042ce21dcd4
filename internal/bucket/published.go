package bucket

import (
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// The methods in this file implement evict.Backup. They let the evictor wait until a snapshot
// refers to a blob. An upload alone is not enough: another copy of this registry may not know the
// blob, and its sweep would delete the object unless a snapshot needs it.

// setPublished records that the registry scan with the given number has been written to a snapshot
// on the given branch. The blobs that this scan has found can be evicted once they are uploaded.
func (u *uploader) setPublished(branch string, scan uint64, snapshot layout.Name, parts []layout.Part) {
	keys := append(make([]string, 0, 1+len(parts)), snapshot.Key())
	for _, part := range parts {
		keys = append(keys, part.Key)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.branch = branch
	u.published = scan
	u.snapshot = keys
	u.parts = parts
}

func (u *uploader) Inventory(branch string) func(d digest.Digest, size int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	inv := u.inventory
	if u.branch != branch || inv == nil {
		return nil
	}
	return func(d digest.Digest, size int64) bool {
		u.mu.Lock()
		defer u.mu.Unlock()
		return inv.has(d, size)
	}
}

func (u *uploader) IsPublished(d digest.Digest, size int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	scan := u.named[db.PackDigest(d)]
	return u.branch != "" && scan > 0 && scan <= u.published && u.inventory.has(d, size)
}

func (u *uploader) IsPending(d digest.Digest) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.isPending(d)
}

func (u *uploader) Unpublish(d digest.Digest) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, named := u.named[db.PackDigest(d)]
	delete(u.named, db.PackDigest(d))
	return named
}
