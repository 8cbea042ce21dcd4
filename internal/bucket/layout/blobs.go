package layout

import (
	"context"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

func blobPrefix(d digest.Digest) string {
	return blobsPrefix + string(d.Algorithm()) + "/" + d.Encoded() + "/"
}

// BlobKey returns the key of the object that stores the blob d under the given random ID. The
// digest must be valid.
func BlobKey(d digest.Digest, id string) string { return blobPrefix(d) + id }

// NewBlobKey returns an unused key for a blob.
func (b *Bucket) NewBlobKey(d digest.Digest) string { return BlobKey(d, b.NewID()) }

// BlobDigest returns the digest of the blob that is stored under a key, or "" if the key is not a
// blob's key.
func BlobDigest(key string) digest.Digest {
	parts := strings.Split(key, "/")
	if len(parts) != 4 || parts[0]+"/" != blobsPrefix || !isID(parts[3]) {
		return ""
	}
	if d := digest.Digest(parts[1] + ":" + parts[2]); db.ValidateDigest(d) == nil {
		return d
	}
	return ""
}

// IsUploadKey reports whether a multipart upload with this key can be the registry's own. Other
// uploads may belong to another application, or to a registry whose prefix is nested below this
// registry's prefix.
func IsUploadKey(key string) bool {
	return BlobDigest(key) != "" || strings.HasPrefix(key, probesPrefix)
}

// Blobs calls f for each object of each blob, one call at a time. A blob can have several objects.
func (b *Bucket) Blobs(ctx context.Context, f func(digest.Digest, s3.Object) error) error {
	// The pages of one listing can only be fetched one after another. To list a large bucket
	// faster, split the keys by prefix, and list the prefixes concurrently.
	prefixes := []string{"sha384/", "sha512/"}
	for _, digit := range "0123456789abcdef" {
		prefixes = append(prefixes, "sha256/"+string(digit))
	}
	var mu sync.Mutex
	return b.Each(ctx, len(prefixes), func(ctx context.Context, i int) error {
		return b.BlobsWithPrefix(ctx, prefixes[i], func(d digest.Digest, o s3.Object) error {
			mu.Lock()
			defer mu.Unlock()
			return f(d, o)
		})
	})
}

// BlobsWithPrefix is like Blobs for the digests that begin with a prefix, such as "sha256/4f".
func (b *Bucket) BlobsWithPrefix(ctx context.Context, prefix string, f func(digest.Digest, s3.Object) error) error {
	return b.List(ctx, blobsPrefix+prefix, func(o s3.Object) error {
		if d := BlobDigest(o.Key); d != "" {
			return f(d, o)
		}
		return nil
	})
}

// ObjectsOf returns the objects of one blob. An invalid digest has none.
func (b *Bucket) ObjectsOf(ctx context.Context, d digest.Digest) (objects []s3.Object, err error) {
	if db.ValidateDigest(d) != nil {
		return nil, nil
	}
	err = b.List(ctx, blobPrefix(d), func(o s3.Object) error {
		if BlobDigest(o.Key) == d {
			objects = append(objects, o)
		}
		return nil
	})
	return objects, err
}

// HasVersionsOf reports whether the bucket stores a blob, even if only as a noncurrent version.
func (b *Bucket) HasVersionsOf(ctx context.Context, d digest.Digest) (bool, error) {
	if db.ValidateDigest(d) != nil {
		return false, nil
	}
	return s3.HasVersions(ctx, b.Client, blobPrefix(d))
}
