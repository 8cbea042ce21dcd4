//go:build e2e

package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"math/rand/v2"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

type image struct {
	digest   string
	manifest []byte
	blobs    []blobSource // the first is the configuration
	state    imageState
	deleting bool     // a deletion was not acknowledged, and may still be completed
	attached []*image // the image's referrers
}

type imageState int

const (
	there imageState = iota
	gone
	perhaps // the image may or may not exist, because a request failed
)

// blobSource generates the same blob content each time.
type blobSource struct {
	seed   [32]byte
	mark   string // if not empty, the blob consists of this text repeated
	size   int64
	digest string
}

func (b blobSource) content() io.Reader {
	if b.mark != "" {
		return io.LimitReader(&repeated{text: b.mark}, b.size)
	}
	return io.LimitReader(rand.NewChaCha8(b.seed), b.size)
}

// repeated is a reader that repeats a text forever.
type repeated struct {
	text string
	at   int
}

func (r *repeated) Read(b []byte) (int, error) {
	for n := 0; n < len(b); {
		copied := copy(b[n:], r.text[r.at:])
		n += copied
		r.at = (r.at + copied) % len(r.text)
	}
	return len(b), nil
}

// sum returns b with its digest computed.
func (b blobSource) sum() blobSource {
	h := sha256.New()
	_, _ = io.Copy(h, b.content())
	b.digest = "sha256:" + hex.EncodeToString(h.Sum(nil))
	return b
}

const manifestType = "application/vnd.oci.image.manifest.v1+json"

func (c *chaosClient) newBlob(size int64) blobSource {
	b := blobSource{size: size}
	for i := range b.seed {
		b.seed[i] = byte(c.random.UintN(256))
	}
	if c.marks {
		b.mark = markOf(b.seed)
	}
	return b.sum()
}

// newBlobs returns a configuration and one or two layers. Most of these blobs are small enough to
// be stored inline, and some span several chunks.
func (c *chaosClient) newBlobs() []blobSource {
	blobs := []blobSource{c.newBlob(200 + c.random.Int64N(3000))}
	for range 1 + c.random.IntN(2) {
		size := c.random.Int64N(60 << 10)
		switch n := c.random.IntN(25); {
		case n == 0:
			size = 3<<20 + c.random.Int64N(6<<20)
		case n < 7:
			size = 64<<10 + c.random.Int64N(512<<10)
		}
		blobs = append(blobs, c.newBlob(size))
	}
	return blobs
}

// newImage builds an image from blobs. Only a referrer has a subject.
func newImage(blobs []blobSource, subject *image) *image {
	m := registrytest.ManifestOf(blobs[0].descriptor(v1.MediaTypeImageConfig))
	for _, layer := range blobs[1:] {
		m.Layers = append(m.Layers, layer.descriptor(v1.MediaTypeImageLayer))
	}
	if subject != nil {
		m.Subject = new(registrytest.NewBlob(manifestType, subject.manifest).Descriptor)
	}
	manifest := registrytest.JSON(manifestType, m)
	return &image{blobs: blobs, manifest: manifest.Content, digest: manifest.Digest.String()}
}

func (b blobSource) descriptor(mediaType string) v1.Descriptor {
	return v1.Descriptor{MediaType: mediaType, Digest: digest.Digest(b.digest), Size: b.size}
}
