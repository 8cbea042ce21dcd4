package inspect

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Manifest has the fields of images, artifacts, and indexes that the pages show.
type Manifest struct {
	Config      *v1.Descriptor
	Layers      []v1.Descriptor
	Manifests   []v1.Descriptor
	Annotations map[string]string

	traits  label.Traits
	isIndex bool
	Problem error // why the manifest's JSON could not be decoded completely, or nil
}

// readManifest reads and decodes a manifest.
func (in *Inspector) readManifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, *Manifest, error) {
	m, err := in.opt.Images.Manifest(ctx, repository, d)
	if err != nil {
		return nil, nil, err
	}
	parsed, err := route.WithSemaphore(ctx, in.manifests, 1, func() (*Manifest, error) { return parse(m), nil })
	return m, parsed, err
}

func parse(m *images.Manifest) *Manifest {
	parsed := &Manifest{traits: label.Traits{Label: label.OfType(m.ArtifactType)}, isIndex: db.IsIndex(m.MediaType)}
	// Decode into an empty struct first, only to enforce MaxManifestEntries.
	parsed.Problem = decodeJSON(m.Content, new(struct{}), MaxManifestEntries)
	if parsed.Problem != nil {
		return parsed
	}
	doc, err := db.ParseDocument(m.Content, m.MediaType)
	if err != nil {
		parsed.Problem = contentError("one of its fields has an invalid value")
		return parsed
	}
	parsed.traits = label.TraitsOf(doc)
	// Copy only the fields that clients use, so that the pages show what a client would pull. In an
	// index, clients ignore the fields "layers" and "config". In an image manifest, they ignore the
	// field "manifests".
	parsed.Annotations = doc.Annotations
	switch {
	case label.IsCacheIndex(doc):
		parsed.isIndex = false
		parsed.Layers = doc.Manifests
	case parsed.isIndex:
		parsed.Manifests = doc.Manifests
	default:
		parsed.Config, parsed.Layers = doc.Config, doc.Layers
	}
	return parsed
}

// role returns the manifest's role, given the results of ReadConfig.
func (m *Manifest) role(config *Config, err error) label.Role {
	return m.traits.Role(func() (map[string]string, error) { return config.Config.Labels, err })
}

// PlatformName returns a name such as "linux/arm64" or "windows/amd64:10.0.17763", or "".
func PlatformName(p *v1.Platform) string {
	if p == nil || p.OS == "" {
		return ""
	}
	name := images.PlatformWithBuild(p)
	if len(name) > maxPlatform {
		return ""
	}
	return name
}

// maxPlatform limits the length of a platform name in bytes, because the names are kept in a cache.
const maxPlatform = 100

// Size returns the total size of the distinct blobs that a manifest references.
func (m *Manifest) Size() (bytes int64) {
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

// Artifact is the cacheable summary of a manifest.
type Artifact struct {
	Kind      string
	Role      label.Role
	Platforms []string
	Bytes     int64           // the bytes that a pull transfers; for an index, the size of its largest image
	Partial   bool            // platforms and bytes cover only the first maxChildren entries of an index
	Manifests []digest.Digest // the manifest itself, and the first maxChildren entries of an index
	documents []Document
	readme    readmeFile
	Scannable Scannable
	Notices   display.Notices // messages about the signatures and documents that could not be read

	signatures.Artifact // empty unless the manifest is a signature or an attestation
}

// weight estimates the memory of an artifact, in units of about a kilobyte.
func (a *Artifact) weight() int {
	return a.Weight() + len(a.documents)/4 + (len(a.Platforms)+len(a.Manifests)+len(a.Scannable.digests)+len(a.Scannable.absent))/8
}

// artifactKey is the key in the cache of manifest summaries. It includes the trust store, so that
// signatures are verified again after the trusted keys have changed.
type artifactKey struct {
	trust      *signature.TrustStore
	repository string
	digest     digest.Digest
}

// maxArtifacts is the capacity of the cache of manifest summaries, in kilobytes as estimated by
// artifact.weight.
const maxArtifacts = 30_000

// maxChildren limits how many images of an index are read to summarize the index.
const maxChildren = 32

// Artifact returns the summary of a manifest, from the cache if possible.
func (in *Inspector) Artifact(ctx context.Context, repository string, d digest.Digest) (Artifact, error) {
	key := artifactKey{in.opt.Trust(), repository, d}
	if a, ok := in.artifacts.Get(key); ok {
		return a, nil
	}
	return route.WithSemaphore(ctx, in.summaries, 1, func() (Artifact, error) {
		a, final, err := in.summarize(ctx, repository, d)
		if err == nil && final {
			in.artifacts.Put(key, a, a.weight())
		}
		return a, err
	})
}

// summarize reads a manifest and the blobs that describe it, and returns a summary. The result
// final is false if a blob was unavailable. A later call may then return a more complete summary.
func (in *Inspector) summarize(ctx context.Context, repository string, d digest.Digest) (a Artifact, final bool, err error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	m, parsed, err := in.readManifest(ctx, repository, d)
	if err != nil {
		return Artifact{}, false, err
	}
	a = Artifact{Bytes: parsed.Size(), Manifests: []digest.Digest{d}}
	if parsed.Problem != nil {
		a.Notices.Add(unreadManifest, display.Short(d), parsed.Problem)
	}
	final = true
	claimsSignature := len(parsed.Layers) > 0 && signatures.FormatOf(m.ArtifactType, &parsed.Layers[0]) != 0
	if claimsSignature {
		in.readSignatures(ctx, repository, m, parsed, &a)
		final = a.IsFinal()
	}
	a.Kind = classify(parsed, claimsSignature, a.Signatures)
	a.listDocuments(m, parsed)
	a.readme = readmeIn(parsed)

	readConfig := func(image *Manifest) (*Config, error) {
		config, err := in.ReadConfig(ctx, repository, image)
		final = final && (err == nil || isPermanent(err))
		return config, err
	}
	addPlatform := func(name string, image *Manifest) {
		if name == "" && image != nil {
			config, _ := readConfig(image)
			name = PlatformName(&config.Platform)
		}
		if name != "" {
			a.Platforms = append(a.Platforms, name)
		}
	}
	config, err := readConfig(parsed)
	a.Role = parsed.role(config, err)
	if !parsed.isIndex {
		addPlatform(PlatformName(&config.Platform), nil)
		a.Scannable.add(d, parsed)
	}
	a.Partial = len(parsed.Manifests) > maxChildren
	a.Scannable.partial = a.Partial
	isPlatform := ociindex.PlatformTest(parsed.Manifests)
	for i := range parsed.Manifests[:min(len(parsed.Manifests), maxChildren)] {
		child := &parsed.Manifests[i]
		a.Manifests = append(a.Manifests, child.Digest)
		_, image, err := in.readManifest(ctx, repository, child.Digest)
		switch {
		case err == nil:
			a.Bytes = max(a.Bytes, image.Size())
			a.Scannable.add(child.Digest, image)
		case errors.Is(err, images.ErrManifestUnknown): // An index may name images that are pushed or mirrored later.
			a.Scannable.absent = append(a.Scannable.absent, child.Digest)
		default:
			return Artifact{}, false, err
		}
		if isPlatform(*child) {
			addPlatform(PlatformName(child.Platform), image)
		}
	}
	return a, final, nil
}

// unreadManifest is the format string of the notice for a manifest that could not be decoded. Its
// arguments are the manifest's short digest and the reason.
const unreadManifest = "The manifest %s was not read completely, because %s."

// classify returns the label of a manifest, but calls it a signature only if it really contains
// one, whatever its media types claim.
func classify(m *Manifest, claimsSignature bool, found []signatures.Signature) string {
	switch {
	case len(found) > 0 && found[0].Statement != "":
		return label.Attestation
	case len(found) > 0:
		return label.Signature
	case claimsSignature, m.traits.Label == label.Signature:
		return label.Artifact
	}
	return m.traits.Label
}
