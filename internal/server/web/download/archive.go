package download

import (
	"archive/tar"
	"encoding/json"
	"io"
	"path"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	// containerdName is the annotation from which containerd and Docker take an image's name.
	containerdName = "io.containerd.image.name"
	blockSize      = 512 // of the tar format, in bytes
)

// archive is an OCI layout with one image. It also has the file manifest.json, which Docker's
// classic image store reads instead. The same image and name always give the same bytes.
type archive struct {
	documents []document
	blobs     []v1.Descriptor // the configuration and the layers, without duplicates
}

type document struct {
	name    string
	content []byte
}

// dockerImage is an entry of manifest.json. Config and Layers are paths in the archive.
type dockerImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// newArchive describes the archive of an image. name is HOST/REPOSITORY:TAG, or "".
func newArchive(name string, m *images.Manifest, doc *db.Document) (*archive, error) {
	entry := v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: int64(len(m.Content))}
	image := dockerImage{Config: blobPath(doc.Config.Digest), Layers: []string{}}
	if name != "" {
		entry.Annotations = map[string]string{v1.AnnotationRefName: name, containerdName: name}
		image.RepoTags = []string{name}
	}
	index := v1.Index{MediaType: v1.MediaTypeImageIndex, Manifests: []v1.Descriptor{entry}}
	index.SchemaVersion = 2

	a := &archive{blobs: []v1.Descriptor{*doc.Config}}
	isListed := map[digest.Digest]bool{doc.Config.Digest: true}
	for _, layer := range doc.Layers {
		image.Layers = append(image.Layers, blobPath(layer.Digest))
		if !isListed[layer.Digest] {
			isListed[layer.Digest] = true
			a.blobs = append(a.blobs, layer)
		}
	}
	for _, file := range []struct {
		name  string
		value any
	}{
		{v1.ImageLayoutFile, v1.ImageLayout{Version: v1.ImageLayoutVersion}},
		{v1.ImageIndexFile, index},
		{"manifest.json", []dockerImage{image}},
	} {
		content, err := json.Marshal(file.value)
		if err != nil {
			return nil, err
		}
		a.documents = append(a.documents, document{file.name, content})
	}
	a.documents = append(a.documents, document{blobPath(m.Digest), m.Content})
	return a, nil
}

func blobPath(d digest.Digest) string {
	return path.Join(v1.ImageBlobsDir, d.Algorithm().String(), d.Encoded())
}

// size returns how many bytes write produces.
func (a *archive) size() int64 {
	entrySize := func(size int64) int64 { return blockSize + (size+blockSize-1)/blockSize*blockSize }
	total := int64(2 * blockSize) // the end marker
	for _, d := range a.documents {
		total += entrySize(int64(len(d.content)))
	}
	for _, blob := range a.blobs {
		total += entrySize(blob.Size)
	}
	return total
}

// write writes the archive, and calls copyBlob for the content of each blob. It fails if that
// content has the wrong size.
func (a *archive) write(w io.Writer, copyBlob func(io.Writer, v1.Descriptor) error) error {
	t := tar.NewWriter(w)
	begin := func(name string, size int64) error {
		// In the GNU format, the header is one block even for a file of 8 GiB or more.
		return t.WriteHeader(&tar.Header{Format: tar.FormatGNU, Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o644, ModTime: time.Unix(0, 0)})
	}
	for _, d := range a.documents {
		if err := begin(d.name, int64(len(d.content))); err != nil {
			return err
		}
		if _, err := t.Write(d.content); err != nil {
			return err
		}
	}
	for _, blob := range a.blobs {
		if err := begin(blobPath(blob.Digest), blob.Size); err != nil {
			return err
		}
		if err := copyBlob(t, blob); err != nil {
			return err
		}
	}
	return t.Close()
}
