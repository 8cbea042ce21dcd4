package scanner

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
)

// writeEmptyImage writes an image with one empty layer, which every working scanner can scan.
func writeEmptyImage(_ context.Context, w *ocilayout.Writer) error {
	return writeImage(w, make([]byte, 1024)) // an empty tar archive
}

// probePackage is Trivy's name for the package in the image of writeJavaImage.
const probePackage = "invalid.probe:inner"

// writeJavaImage writes an image with a JAR file inside another. The outer file has no metadata, so
// Trivy must look it up in its Java database before it reports the inner one.
func writeJavaImage(_ context.Context, w *ocilayout.Writer) error {
	inner, err := zipFile("META-INF/maven/invalid.probe/inner/pom.properties", []byte("groupId=invalid.probe\nartifactId=inner\nversion=1.0\n"))
	if err != nil {
		return err
	}
	outer, err := zipFile("lib/inner-1.0.jar", inner)
	if err != nil {
		return err
	}
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	if err := archive.WriteHeader(&tar.Header{Name: "elliptics-registry-probe-1.0.jar", Mode: 0o644, Size: int64(len(outer))}); err != nil {
		return err
	}
	_, err = archive.Write(outer)
	if err := errors.Join(err, archive.Close()); err != nil {
		return err
	}
	return writeImage(w, layer.Bytes())
}

// zipFile returns an archive with one file.
func zipFile(name string, content []byte) ([]byte, error) {
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	file, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store})
	if err != nil {
		return nil, err
	}
	_, err = file.Write(content)
	err = errors.Join(err, archive.Close())
	return b.Bytes(), err
}

// writeImage writes an image with one uncompressed layer.
func writeImage(w *ocilayout.Writer, layer []byte) error {
	describe := func(mediaType string, content []byte) v1.Descriptor {
		return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	}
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
