package scanner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Source reads images. remote.Client implements it. Both methods fail with fs.ErrNotExist if the
// content does not exist.
type Source interface {
	Manifest(ctx context.Context, repository string, d digest.Digest, limit int64) (content []byte, mediaType string, err error)
	Blob(ctx context.Context, repository string, blob images.Reference, offset int64) (io.ReadCloser, error)
}

// layoutName is the name of the OCI layout in the temporary directory of a scan.
const layoutName = "image"

// maxConfigBytes is the size of the largest image configuration that download keeps in memory. The
// copy in memory is needed only by withoutForeignLayers.
const maxConfigBytes = 4 << 20

// download copies an image from the source to an OCI layout. The layout's writer verifies all
// digests.
func download(ctx context.Context, w *ocilayout.Writer, source Source, repository string, d digest.Digest) error {
	content, mediaType, err := source.Manifest(ctx, repository, d, db.DefaultMaxManifest)
	if err != nil {
		return err
	}
	doc, err := db.ParseDocument(content, mediaType)
	if err != nil {
		return err
	}
	var config bytes.Buffer
	var foreign []digest.Digest // layers that clients download from elsewhere
	for _, reference := range doc.References {
		isConfig := doc.Config != nil && reference.Digest == doc.Config.Digest
		err := w.Add(layoutName, reference.Digest, func(out io.Writer) error {
			in, err := source.Blob(ctx, repository, images.Reference{Digest: reference.Digest, Size: reference.Size, MediaType: reference.MediaType}, 0)
			if err != nil {
				return err
			}
			if isConfig && reference.Size <= maxConfigBytes {
				out = io.MultiWriter(out, &config)
			}
			_, err = io.Copy(out, in)
			return errors.Join(err, in.Close())
		})
		hasURLs := func(layer v1.Descriptor) bool { return layer.Digest == reference.Digest && len(layer.URLs) > 0 }
		if errors.Is(err, fs.ErrNotExist) && slices.ContainsFunc(doc.Layers, hasURLs) {
			foreign = append(foreign, reference.Digest)
		} else if err != nil {
			return err
		}
	}
	if len(foreign) > 0 {
		var newConfig []byte
		if content, newConfig, err = withoutForeignLayers(content, config.Bytes(), foreign); err != nil {
			return err
		}
		if err := addBytes(w, digest.FromBytes(newConfig), newConfig); err != nil {
			return err
		}
		d = digest.FromBytes(content)
	}
	return finishLayout(w, v1.Descriptor{MediaType: doc.MediaType, Digest: d}, content)
}

func finishLayout(w *ocilayout.Writer, manifest v1.Descriptor, content []byte) error {
	if err := addBytes(w, manifest.Digest, content); err != nil {
		return err
	}
	return w.Index(layoutName, []ocilayout.Entry{{MediaType: manifest.MediaType, Digest: manifest.Digest, Size: int64(len(content))}})
}

func addBytes(w *ocilayout.Writer, d digest.Digest, content []byte) error {
	return w.Add(layoutName, d, func(out io.Writer) error {
		_, err := out.Write(content)
		return err
	})
}

// writeEmptyImage writes an image with one empty layer, which every working scanner can scan.
func writeEmptyImage(_ context.Context, w *ocilayout.Writer) error {
	describe := func(mediaType string, content []byte) v1.Descriptor {
		return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	}
	layer := slices.Repeat([]byte{0}, 1024) // an empty tar archive
	config, err := json.Marshal(v1.Image{
		Platform: v1.Platform{OS: "linux", Architecture: "amd64"},
		RootFS:   v1.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(layer)}},
	})
	if err != nil {
		return err
	}
	manifest, err := json.Marshal(v1.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageManifest,
		Config: describe(v1.MediaTypeImageConfig, config), Layers: []v1.Descriptor{describe(v1.MediaTypeImageLayer, layer)},
	})
	if err != nil {
		return err
	}
	if err := errors.Join(addBytes(w, digest.FromBytes(layer), layer), addBytes(w, digest.FromBytes(config), config)); err != nil {
		return err
	}
	return finishLayout(w, describe(v1.MediaTypeImageManifest, manifest), manifest)
}
