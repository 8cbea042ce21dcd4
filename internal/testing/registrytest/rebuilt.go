package registrytest

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"math/rand/v2"
	"slices"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// RebuiltLayer returns a gzip layer of slightly more than size bytes. The layers of one project
// differ only in the name of the build, which is in their middle.
func RebuiltLayer(project, build string, size int) Blob {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(project))).Read(content) // never fails
	var layer bytes.Buffer
	w, err := gzip.NewWriterLevel(&layer, gzip.NoCompression)
	must(err)
	_, err = w.Write(slices.Insert(content, size/2, []byte(build)...))
	must(err)
	must(w.Close())
	return NewBlob(v1.MediaTypeImageLayerGzip, layer.Bytes())
}
