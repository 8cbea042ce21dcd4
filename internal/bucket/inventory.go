package bucket

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// inventory lists the objects in the bucket that a new snapshot may refer to: the objects that
// exist, and that no sweep has condemned. The inventory becomes invalid when a new sweep appears in
// the bucket, unless the publisher can apply that sweep to it (daily.go).
type inventory struct {
	sweeps layout.Sweeps
	// parts maps the key of each catalog part to the size in bytes that the bucket's listing
	// showed. The publisher uses it to decide which parts of the previous snapshot are still there
	// and can be reused.
	parts map[string]int64

	// The uploader's mutex guards the remaining fields.
	condemned map[string]bool
	blobs     blobMap[blobObject] // each blob's newest object
	bytes     int64               // the total size of the objects in blobs
	listed    time.Time           // when a listing last agreed with the inventory; zero if one has disagreed
	listing   uint32              // the number of the latest listing
	// reading numbers the passes in which scans read the whole registry, starting at 1.
	// finishedReading is the last pass that has ended, or 1 during the first pass.
	reading, finishedReading uint32
}

// blobKey stands for a digest. Unlike a string, it refers to no further memory.
type blobKey struct {
	sum    [sha256.Size]byte // truncated for the other algorithms
	length uint8             // of the entire hash in bytes, which identifies the algorithm
}

// keyOf returns the key of a valid digest, or the zero key for "".
func keyOf(d digest.Digest) blobKey {
	_, encoded, _ := strings.Cut(string(d), ":")
	sum, _ := hex.DecodeString(encoded)
	key := blobKey{length: uint8(len(sum))}
	copy(key.sum[:], sum)
	return key
}

func (k blobKey) isSHA256() bool { return k.length == sha256.Size }

type blobObject struct {
	size     int64
	uploaded int64  // the upload time, in Unix milliseconds
	seen     uint32 // the value of inventory.listing when the object was last listed or uploaded
	needed   uint32 // the value of inventory.reading when a scan last needed the blob, or 0
}

// listInventory builds an inventory from the bucket. It first reads the keys that sweeps have
// marked for deletion, and then lists the objects. The order matters because a key's mark is
// removed after its object was deleted. If the objects were listed first, one of them could be
// deleted and unmarked before the marks are read, and would then appear to be usable.
func listInventory(ctx context.Context, b *layout.Bucket) (_ *inventory, err error) {
	inv := &inventory{parts: make(map[string]int64), reading: 1, finishedReading: 1}
	if inv.sweeps, inv.condemned, err = b.Condemned(ctx); err != nil {
		return nil, err
	}
	err = b.PartObjects(ctx, func(o s3.Object) {
		if !inv.condemned[o.Key] {
			inv.parts[o.Key] = o.Size
		}
	})
	if err != nil {
		return nil, err
	}
	return inv, b.Blobs(ctx, func(d digest.Digest, o s3.Object) error { inv.addListed(d, o); return nil })
}

// addListed adds an object from a listing, unless it is marked for deletion. If a blob has several
// objects, the inventory keeps the newest, because a restore tries the newest object first.
func (inv *inventory) addListed(d digest.Digest, o s3.Object) {
	if !inv.condemned[o.Key] && o.Modified.UnixMilli() >= inv.object(d).uploaded {
		inv.set(d, o.Size, o.Modified)
	}
}

// object returns a blob's newest object, or the zero value.
func (inv *inventory) object(d digest.Digest) blobObject {
	o, _ := inv.blobs.get(keyOf(d))
	return o
}

func (inv *inventory) set(d digest.Digest, size int64, uploaded time.Time) {
	old := inv.object(d)
	inv.bytes += size - old.size
	inv.blobs.set(keyOf(d), blobObject{size: size, uploaded: uploaded.UnixMilli(), seen: inv.listing, needed: old.needed})
}

func (inv *inventory) remove(d digest.Digest) {
	inv.bytes -= inv.object(d).size
	inv.blobs.delete(keyOf(d))
}

// markNeeded records that the catalog relies on a blob's object, if there is one.
func (inv *inventory) markNeeded(d digest.Digest) {
	key := keyOf(d)
	if o, ok := inv.blobs.get(key); ok {
		o.needed = inv.reading
		inv.blobs.set(key, o)
	}
}

// has reports whether the bucket has a blob with the given size in bytes.
func (inv *inventory) has(d digest.Digest, size int64) bool {
	o, ok := inv.blobs.get(keyOf(d))
	return ok && o.size == size
}

// knows reports whether all of the given sweeps were already known when the inventory was built. If
// not, a new sweep has begun, and may have marked objects of the inventory for deletion.
func (inv *inventory) knows(sweeps layout.Sweeps) bool {
	return !slices.ContainsFunc(sweeps, func(a s3.Object) bool {
		return !slices.ContainsFunc(inv.sweeps, func(b s3.Object) bool { return a.Key == b.Key })
	})
}
