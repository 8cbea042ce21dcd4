package probe

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// fileSize is the size of the layer's only file. It exceeds nginx's default limit of 1 MiB.
const fileSize = 3 << 20

const acceptedTypes = v1.MediaTypeImageManifest + ", " + v1.MediaTypeImageIndex +
	", application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json, */*"

// document is a blob or a manifest.
type document struct {
	mediaType string
	content   []byte
	digest    digest.Digest
}

func newDocument(mediaType string, content []byte) document {
	return document{mediaType, content, digest.FromBytes(content)}
}

func (d document) descriptor() string {
	return fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, d.mediaType, d.digest, len(d.content))
}

// imagePair is two images that differ only in an annotation.
type imagePair struct {
	layer, config document
	manifests     [2]document
}

// fixedImages returns the images that a probe pushes. They are valid, so that scanners accept them.
// Their digests must never change, because a probe refuses to replace any other image.
var fixedImages = sync.OnceValue(func() (pair imagePair) {
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer) // Writes to a buffer cannot fail.
	_ = archive.WriteHeader(&tar.Header{Name: "probe", Mode: 0o444, Size: fileSize, Format: tar.FormatUSTAR})
	_, _ = io.CopyN(archive, rand.NewChaCha8([32]byte{}), fileSize)
	_ = archive.Close()
	pair.layer = newDocument(v1.MediaTypeImageLayer, layer.Bytes())
	pair.config = newDocument(v1.MediaTypeImageConfig, fmt.Appendf(nil,
		`{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[%q]}}`, pair.layer.digest))
	for i := range pair.manifests {
		pair.manifests[i] = newDocument(v1.MediaTypeImageManifest, fmt.Appendf(nil,
			`{"schemaVersion":2,"mediaType":%q,"config":%s,"layers":[%s],"annotations":{%q:"probe %d"}}`,
			v1.MediaTypeImageManifest, pair.config.descriptor(), pair.layer.descriptor(), v1.AnnotationTitle, i+1))
	}
	return pair
})
