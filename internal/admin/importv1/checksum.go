package importv1

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/v1"
)

// newChecksum starts computing an image's checksum in the same way as the old registry. The
// checksum covers the image's json file, a newline, and the layer as it was uploaded.
func newChecksum(img *v1.Image) hash.Hash {
	h := sha256.New()
	h.Write(img.JSON)
	h.Write([]byte("\n"))
	return h
}

const payloadPrefix = "sha256:"

// verifyChecksum compares h, the hash that was computed while reading a layer, with the layer's
// stored checksums. verified is true if a checksum that covers the entire layer matches.
func verifyChecksum(stored []string, h hash.Hash) (verified bool, warnings []string, err error) {
	computed := payloadPrefix + hex.EncodeToString(h.Sum(nil))
	var wrong []string
	for _, s := range stored {
		switch {
		case s == computed:
			verified = true
		case strings.HasPrefix(s, payloadPrefix) && len(s) == len(computed):
			wrong = append(wrong, s)
		case strings.HasPrefix(s, "tarsum"):
			// Skip a tarsum, which is an old Docker checksum over the files in a layer, because it
			// does not cover all parts of the archive.
			warnings = append(warnings, "its tarsum was not checked")
		default:
			warnings = append(warnings, fmt.Sprintf("a checksum with an unknown algorithm was not checked: %.100q", s))
		}
	}
	if len(wrong) > 0 && !verified {
		return false, warnings, fmt.Errorf("the checksum of the image's JSON and layer is %s, but %s was stored at the time of the push", computed, strings.Join(wrong, " "))
	}
	return verified, warnings, nil
}

// emptyByChecksum reports whether one of an image's stored checksums shows that its layer has zero
// bytes. The Elliptics driver of docker-registry stored nothing for such a layer, so a missing
// layer is not always a lost one.
func emptyByChecksum(img *v1.Image, stored []string) bool {
	return slices.Contains(stored, payloadPrefix+hex.EncodeToString(newChecksum(img).Sum(nil)))
}
