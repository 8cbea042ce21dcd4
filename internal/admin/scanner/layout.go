package scanner

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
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

var errEROFS = errors.New("the image has an EROFS layer, which no scanner can read; push it with tar layers")

// download copies an image from the source to an OCI layout. The layout's writer verifies all
// digests. isComplete is false if the layout lacks foreign layers.
func download(ctx context.Context, w *ocilayout.Writer, source Source, repository string, d digest.Digest) (isComplete bool, _ error) {
	content, mediaType, err := source.Manifest(ctx, repository, d, db.DefaultMaxManifest)
	if err != nil {
		return false, err
	}
	doc, err := db.ParseDocument(content, mediaType)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(doc.Layers, scans.IsEROFS) {
		return false, errEROFS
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
			return false, err
		}
	}
	if len(foreign) > 0 {
		var newConfig []byte
		if content, newConfig, err = withoutForeignLayers(content, config.Bytes(), foreign); err != nil {
			return false, err
		}
		if err := addBytes(w, digest.FromBytes(newConfig), newConfig); err != nil {
			return false, err
		}
		d = digest.FromBytes(content)
	}
	return len(foreign) == 0, finishLayout(w, v1.Descriptor{MediaType: doc.MediaType, Digest: d}, content)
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
