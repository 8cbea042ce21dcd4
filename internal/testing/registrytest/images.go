package registrytest

import (
	"archive/tar"
	"bytes"
	_ "crypto/sha256" // for package digest
	"encoding/json"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// A Blob is content with its descriptor.
type Blob struct {
	v1.Descriptor
	Content []byte
}

// A Manifest is an image, an artifact, or an index, with everything that it refers to.
type Manifest struct {
	Blob
	Blobs    []Blob     // the config, and then the layers
	Children []Manifest // the entries of an index
}

// NewBlob describes content by its SHA-256 digest.
func NewBlob[T string | []byte](mediaType string, content T) Blob {
	b := []byte(content)
	return Blob{v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(b), Size: int64(len(b))}, b}
}

// JSON returns a blob that holds the encoding of value. It panics if value cannot be encoded.
func JSON(mediaType string, value any) Blob {
	content, err := json.Marshal(value)
	must(err)
	return NewBlob(mediaType, content)
}

// Config returns an image's config with the given content.
func Config[T string | []byte](content T) Blob { return NewBlob(v1.MediaTypeImageConfig, content) }

// Layer returns an uncompressed layer. Real clients can unpack it if the content comes from [Tar].
func Layer[T string | []byte](content T) Blob { return NewBlob(v1.MediaTypeImageLayer, content) }

// Tar returns an archive of executable files, which are given as pairs of a name and a content.
func Tar(files ...string) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for file := range slices.Chunk(files, 2) {
		must(w.WriteHeader(&tar.Header{Name: file[0], Mode: 0o755, Size: int64(len(file[1]))}))
		_, err := w.Write([]byte(file[1]))
		must(err)
	}
	must(w.Close())
	return archive.Bytes()
}

// ManifestOf returns the document of an image manifest, for a test to change before encoding it.
func ManifestOf(config v1.Descriptor, layers ...v1.Descriptor) v1.Manifest {
	return v1.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: v1.MediaTypeImageManifest,
		Config:    config,
		Layers:    append([]v1.Descriptor{}, layers...),
	}
}

// IndexOf returns the document of an index, for a test to change before encoding it.
func IndexOf(children ...v1.Descriptor) v1.Index {
	return v1.Index{
		Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: v1.MediaTypeImageIndex,
		Manifests: append([]v1.Descriptor{}, children...),
	}
}

// NewManifest returns a manifest with any config and layers.
func NewManifest(config Blob, layers ...Blob) Manifest {
	document := ManifestOf(config.Descriptor)
	for _, layer := range layers {
		document.Layers = append(document.Layers, layer.Descriptor)
	}
	return Manifest{Blob: JSON(document.MediaType, document), Blobs: append([]Blob{config}, layers...)}
}

// Image returns an image for linux/amd64 with one layer.
func Image[T string | []byte](layer T) Manifest { return ImageFor("amd64", Layer(layer)) }

// ImageFor returns an image for Linux on the given architecture.
func ImageFor(architecture string, layers ...Blob) Manifest {
	return platformImage(v1.Platform{OS: "linux", Architecture: architecture}, layers...)
}

func platformImage(platform v1.Platform, layers ...Blob) Manifest {
	config := v1.Image{Platform: platform, RootFS: v1.RootFS{Type: "layers"}}
	for _, layer := range layers {
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, layer.Digest)
		config.History = append(config.History, v1.History{})
	}
	m := NewManifest(JSON(v1.MediaTypeImageConfig, config), layers...)
	m.Platform = &platform
	return m
}

// Referrer returns an artifact that is attached to subject.
func Referrer(subject Manifest, artifactType string, layer Blob) Manifest {
	config := NewBlob(v1.MediaTypeEmptyJSON, "{}")
	document := ManifestOf(config.Descriptor, layer.Descriptor)
	document.ArtifactType = artifactType
	document.Subject = &v1.Descriptor{MediaType: subject.MediaType, Digest: subject.Digest, Size: subject.Size}
	return Manifest{Blob: JSON(document.MediaType, document), Blobs: []Blob{config, layer}}
}

// Index returns an index of the given manifests.
func Index(children ...Manifest) Manifest {
	document := IndexOf()
	for _, child := range children {
		document.Manifests = append(document.Manifests, child.Descriptor)
	}
	return Manifest{Blob: JSON(document.MediaType, document), Children: children}
}

// EmptyIndex returns a manifest that needs no blobs, and has another digest for each name.
func EmptyIndex(name string) Manifest {
	document := IndexOf()
	document.Annotations = map[string]string{"name": name}
	return Manifest{Blob: JSON(document.MediaType, document)}
}

// Build returns an index as buildx pushes it: first the images, and then a provenance attestation
// for each. The id distinguishes the attestations of builds that share an image.
func Build(id string, images ...Manifest) Manifest {
	children := slices.Clone(images)
	for _, image := range images {
		children = append(children, attestation(id, image))
	}
	return Index(children...)
}

func attestation(buildID string, image Manifest) Manifest {
	const predicateType = "https://slsa.dev/provenance/v0.2"
	type object = map[string]any
	statement := JSON("application/vnd.in-toto+json", object{
		"_type":         "https://in-toto.io/Statement/v0.1",
		"predicateType": predicateType,
		"subject":       []object{{"name": "_", "digest": object{"sha256": image.Digest.Encoded()}}},
		"predicate":     object{"metadata": object{"buildInvocationID": buildID}},
	})
	statement.Annotations = map[string]string{"in-toto.io/predicate-type": predicateType}
	m := platformImage(v1.Platform{OS: "unknown", Architecture: "unknown"}, statement)
	m.Annotations = map[string]string{
		"vnd.docker.reference.type":   "attestation-manifest",
		"vnd.docker.reference.digest": image.Digest.String(),
	}
	return m
}

// BuildCache returns the manifest that BuildKit pushes for --cache-to type=registry.
func BuildCache(layers ...Blob) Manifest {
	var entries []map[string]any
	for i, layer := range layers {
		entries = append(entries, map[string]any{"blob": layer.Digest, "parent": i - 1})
	}
	return NewManifest(JSON("application/vnd.buildkit.cacheconfig.v0", map[string]any{"layers": entries}), layers...)
}

// BuildpacksCache returns a cache as "pack build --cache-image" pushes it: an image with a label.
func BuildpacksCache(layers ...Blob) Manifest {
	config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: "amd64"}}
	config.Config.Labels = map[string]string{"io.buildpacks.lifecycle.cache.metadata": "{}"}
	return NewManifest(JSON(v1.MediaTypeImageConfig, config), layers...)
}

// ArtifactHubMetadata returns the manifest that a chart's publisher tags as "artifacthub.io".
func ArtifactHubMetadata() Manifest {
	config := NewBlob("application/vnd.cncf.artifacthub.config.v1+yaml", "")
	return NewManifest(config, NewBlob("application/vnd.cncf.artifacthub.repository-metadata.layer.v1.yaml", "owners: []"))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
