package web

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// The kinds of things in a registry, as pages name them.
const (
	kindImage       = "image"
	kindChart       = "Helm chart"
	kindSignature   = "signature"
	kindSBOM        = "SBOM"
	kindAttestation = "attestation"
	kindProvenance  = "provenance"
	kindModule      = "Wasm module"
	kindModel       = "AI model"
	kindArtifact    = "artifact"
)

// kindOf tells the kind of an artifact type or the media type of a config. See
// Handler.kind for signatures.
func kindOf(artifactType string) string {
	switch t := strings.ToLower(artifactType); {
	case t == "", t == v1.MediaTypeImageConfig, t == "application/vnd.docker.container.image.v1+json":
		return kindImage
	case strings.HasPrefix(t, "application/vnd.cncf.helm."):
		return kindChart
	case strings.Contains(t, "spdx"), strings.Contains(t, "cyclonedx"), strings.Contains(t, "syft"), strings.Contains(t, "sbom"):
		return kindSBOM
	case strings.Contains(t, "in-toto"), strings.Contains(t, "attestation"), strings.Contains(t, "dsse"):
		return kindAttestation
	case strings.Contains(t, "sigstore.bundle"), strings.Contains(t, "cosign"), strings.Contains(t, "notary.signature"):
		return kindSignature
	case strings.Contains(t, "wasm"):
		return kindModule
	case strings.Contains(t, ".cncf.model."), strings.Contains(t, ".ai.model."):
		return kindModel
	}
	return kindArtifact
}

// manifest has the fields of images, artifacts and indexes that pages show.
type manifest struct {
	MediaType    string            `json:"mediaType"`
	ArtifactType string            `json:"artifactType"`
	Config       *v1.Descriptor    `json:"config"`
	Layers       []v1.Descriptor   `json:"layers"`
	Blobs        []v1.Descriptor   `json:"blobs"`
	Manifests    []v1.Descriptor   `json:"manifests"`
	Annotations  map[string]string `json:"annotations"`
}

// parse reads a manifest. What a registry has stored is valid JSON; fields of
// another type than expected are left out.
func parse(m *images.Manifest) *manifest {
	parsed := new(manifest)
	_ = json.Unmarshal(m.Content, parsed)
	parsed.Layers = append(parsed.Layers, parsed.Blobs...)
	return parsed
}

// isPlatform reports whether an entry of an index is an image for a platform, and
// not an attestation that BuildKit has put beside one.
func isPlatform(d *v1.Descriptor) bool {
	return d.Annotations["vnd.docker.reference.type"] == "" && (d.Platform == nil || d.Platform.OS != "unknown")
}

// platformName returns a name as in linux/arm64; "" for none.
func platformName(p *v1.Platform) string {
	if p == nil || p.OS == "" {
		return ""
	}
	name := p.OS + "/" + p.Architecture
	if p.Variant != "" {
		name += "/" + p.Variant
	}
	if len(name) > maxPlatform {
		return ""
	}
	return name
}

// maxPlatform bounds the names of platforms in bytes: they are remembered.
const maxPlatform = 100

// size adds up the blobs that a manifest names, each once.
func (m *manifest) size() (bytes int64) {
	seen := make(map[digest.Digest]bool)
	list := m.Layers
	if m.Config != nil {
		list = append(slices.Clone(list), *m.Config)
	}
	for _, d := range list {
		if !seen[d.Digest] {
			seen[d.Digest] = true
			bytes += d.Size
		}
	}
	return bytes
}

// artifact is what a list shows of a manifest. It never changes.
type artifact struct {
	kind      string
	platforms []string
	bytes     int64 // that a pull transfers; of an index, for the largest image
	documents []Document
	// signatures are in it, if it is one or an attestation.
	signatures []signature.Signature
}

// artifacts remembers artifacts by repository and digest.
type artifacts struct {
	mu    sync.Mutex
	known map[string]artifact
}

// maxArtifacts bounds the artifacts that are remembered.
const maxArtifacts = 20_000

func (a *artifacts) get(key string) (artifact, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	found, ok := a.known[key]
	return found, ok
}

func (a *artifacts) put(key string, value artifact) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.known == nil || len(a.known) >= maxArtifacts {
		a.known = make(map[string]artifact)
	}
	a.known[key] = value
}

// maxChildren bounds the images of an index that are read.
const maxChildren = 32

// artifact describes a manifest.
func (h *Handler) artifact(ctx context.Context, repository string, d digest.Digest) (artifact, error) {
	key := repository + "@" + string(d)
	if a, ok := h.artifacts.get(key); ok {
		return a, nil
	}
	m, err := h.opt.Images.Manifest(ctx, repository, d)
	if err != nil {
		return artifact{}, err
	}
	parsed := parse(m)
	a := artifact{bytes: parsed.size(), documents: documents(parsed)}
	complete := false
	a.kind, a.signatures, complete = h.kind(ctx, repository, m, parsed)
	addPlatform := func(name string, image *manifest) {
		if name == "" && image != nil {
			config, ok := h.readConfig(ctx, repository, image)
			name, complete = platformName(&config.Platform), complete && ok
		}
		if name != "" {
			a.platforms = append(a.platforms, name)
		}
	}
	if len(parsed.Manifests) == 0 {
		addPlatform("", parsed)
	}
	for i := range parsed.Manifests[:min(len(parsed.Manifests), maxChildren)] {
		child := &parsed.Manifests[i]
		var image *manifest
		switch m, err := h.opt.Images.Manifest(ctx, repository, child.Digest); {
		case err == nil:
			image = parse(m)
			a.bytes = max(a.bytes, image.size())
		case !errors.Is(err, images.ErrManifestUnknown): // an index may name images that were never pushed
			return artifact{}, err
		}
		if isPlatform(child) {
			addPlatform(platformName(child.Platform), image)
		}
	}
	if complete {
		h.artifacts.put(key, a)
	}
	return a, nil
}
