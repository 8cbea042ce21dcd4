package driver

import (
	"crypto"
	_ "crypto/sha256" // registers the hash algorithms that digests use
	_ "crypto/sha512"
	"encoding"
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// checkDigest returns an error if the digest of an upload does not match the path of the blob. It
// uses the hash state that was stored with the upload, so it reads no content. If there is no hash
// state, the registry has already read the whole upload to compute its digest.
//
// The blob is not read back, because that would transfer all of it and compute a second SHA-256.
// Later corruption is detected by the CRC-32C of each 64 KiB, which is computed from the same
// buffer. The only undetected case is memory that changes between the two checksums.
func checkDigest(upload *driverfs.File, blob string) error {
	algorithm, want, ok := blobDigest(blob)
	if !ok {
		return nil
	}
	offset, state, ok := decodeHashState(upload.Attrs()[hashStateAttr(algorithm)])
	if !ok || offset != strconv.FormatInt(upload.Info().Size, 10) {
		return nil
	}
	h := digestHashes[algorithm].New()
	if err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(state); err != nil {
		return fmt.Errorf("its hash state cannot be read: %w; push the blob again", err)
	}
	if got := hex.EncodeToString(h.Sum(nil)); got != want {
		return fmt.Errorf("the upload's content has the digest %s:%s, not %s:%s; push the blob again", algorithm, got, algorithm, want)
	}
	return nil
}

// digestHashes are the algorithms of OCI digests. All of them can marshal their state.
var digestHashes = map[string]crypto.Hash{"sha256": crypto.SHA256, "sha384": crypto.SHA384, "sha512": crypto.SHA512}

// blobDigest returns the digest in the path of a blob's content.
func blobDigest(p string) (algorithm, digest string, ok bool) {
	blob := distpath.Parse(p)
	algorithm, digest = blob.Digest.Algorithm, blob.Digest.Hex
	h, known := digestHashes[algorithm]
	return algorithm, digest, blob.Kind == distpath.Blob && blob.File && known && len(digest) == hex.EncodedLen(h.Size())
}
