package distgc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// maxManifest is the size in bytes of the largest manifest that Distribution reads.
const maxManifest = 4 << 20

// manifest holds the references of a manifest or an index.
type manifest struct {
	layers       []distpath.Digest // with the configuration
	foreign      []distpath.Digest // layers that clients can download elsewhere
	children     []distpath.Digest
	subject      distpath.Digest // zero unless the manifest is a referrer
	artifactType string
}

// readManifest is as tolerant as Distribution, which has accepted fields of the wrong type.
func readManifest(ctx context.Context, f *driverfs.File) (*manifest, error) {
	info := f.Info()
	if info.Size > maxManifest {
		return nil, fmt.Errorf("%s %w", info.Path, errInvalid)
	}
	content, err := f.Content(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", info.Path, err)
	}
	type descriptor struct {
		MediaType, Digest string
		BlobSum           string // the digest in schema 1
		URLs              []string
	}
	var doc struct {
		ArtifactType                string
		Config, Subject             descriptor
		Layers, FSLayers, Manifests []descriptor
	}
	err = json.Unmarshal(content, &doc)
	if _, hasWrongType := errors.AsType[*json.UnmarshalTypeError](err); err != nil && !hasWrongType {
		return nil, fmt.Errorf("%s %w", info.Path, errInvalid)
	}
	m := &manifest{artifactType: cmp.Or(doc.ArtifactType, doc.Config.MediaType)}
	if subject, ok := distpath.ParseDigest(doc.Subject.Digest); ok {
		m.subject = subject
	}
	add := func(list *[]distpath.Digest, name string) {
		if d, ok := distpath.ParseDigest(name); ok {
			*list = append(*list, d)
		}
	}
	add(&m.layers, doc.Config.Digest)
	for _, layer := range doc.Layers {
		if len(layer.URLs) > 0 {
			add(&m.foreign, layer.Digest)
		} else {
			add(&m.layers, layer.Digest)
		}
	}
	for _, layer := range doc.FSLayers {
		add(&m.layers, layer.BlobSum)
	}
	for _, child := range doc.Manifests {
		add(&m.children, child.Digest)
	}
	return m, nil
}

// readLink returns the digest in a link. It differs from the digest in the link's path only for an
// alias: up to 3.1.5, Distribution stored all content under its SHA-256.
func readLink(ctx context.Context, f *driverfs.File) (distpath.Digest, error) {
	const maxLink = 1 << 10
	if f.Info().Size <= maxLink {
		content, err := f.Content(ctx)
		if err != nil {
			return distpath.Digest{}, err
		}
		if target, ok := distpath.ParseDigest(string(content)); ok {
			return target, nil
		}
	}
	return distpath.Digest{}, fmt.Errorf("%s %w", f.Info().Path, errInvalid)
}
