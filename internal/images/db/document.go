package db

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"mime"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// Media types that the OCI image specification does not define.
const (
	mediaTypeDockerManifest = "application/vnd.docker.distribution.manifest.v2+json"
	mediaTypeDockerList     = "application/vnd.docker.distribution.manifest.list.v2+json"
	MediaTypeDockerForeign  = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"
)

// IsIndex reports whether a media type denotes an index.
func IsIndex(mediaType string) bool {
	return mediaType == v1.MediaTypeImageIndex || mediaType == mediaTypeDockerList
}

// IsManifestType reports whether a media type denotes a manifest or an index.
func IsManifestType(mediaType string) bool {
	return IsIndex(mediaType) || mediaType == v1.MediaTypeImageManifest || mediaType == mediaTypeDockerManifest || mediaType == mediaTypeArtifact
}

// ErrSchema1 is the error for a manifest in Docker's schema 1 format, which is not supported. It
// wraps ErrManifestInvalid.
var ErrSchema1 = fmt.Errorf("%w: schema 1 is not supported: push the image with a current client", ErrManifestInvalid)

// maxReferences is the maximum number of references in a manifest. The number is limited because
// each reference needs an entry in a back-reference list.
const maxReferences = 20_000

// Reference is a blob or manifest that a manifest refers to.
type Reference struct {
	Digest    digest.Digest
	Size      int64
	MediaType string
	// Child is set for an entry of an index: a manifest or, in a BuildKit cache, a blob.
	Child bool
	// Optional is set if the manifest is valid even without the referenced blob or manifest. If
	// that object does exist, the reference still keeps it from being garbage collected.
	Optional bool
	// RefusedURL is set for a foreign layer whose URLs are not allowed.
	RefusedURL bool
}

// Document holds the parts of a manifest or an index that a registry needs.
type Document struct {
	MediaType    string
	ArtifactType string
	Subject      digest.Digest
	Annotations  map[string]string
	References   []Reference // the blobs and manifests that the document refers to, without duplicates
	// Config, Layers, and Manifests are the descriptors in their original order. Layers includes
	// the blobs of an artifact manifest, which has no Config. Config is nil in an index.
	Config    *v1.Descriptor
	Layers    []v1.Descriptor
	Manifests []v1.Descriptor
	// ignored holds the "blobs" field of a manifest that also has a config. Clients ignore the
	// field in such a manifest, but the registry still keeps the blobs that it lists.
	ignored []v1.Descriptor
	index   bool
}

// parsed is the union of the fields of images, artifacts, and indexes.
type parsed struct {
	SchemaVersion *int              `json:"schemaVersion"`
	MediaType     string            `json:"mediaType"`
	ArtifactType  string            `json:"artifactType"`
	Config        *v1.Descriptor    `json:"config"`
	Layers        []v1.Descriptor   `json:"layers"`
	Blobs         []v1.Descriptor   `json:"blobs"`
	Manifests     []v1.Descriptor   `json:"manifests"`
	Subject       *v1.Descriptor    `json:"subject"`
	Annotations   map[string]string `json:"annotations"`
	FSLayers      jsontext.Value    `json:"fsLayers"`
}

// mediaTypeArtifact is the media type of artifact manifests, which only release candidates of the
// OCI image specification define. It is supported because some clients have pushed such manifests.
const mediaTypeArtifact = "application/vnd.oci.artifact.manifest.v1+json"

// MakeReferencesOptional allows every reference to be missing. A mirror needs this, because it
// stores a manifest before its layers, and stores only the children of an index that were pulled.
func (d *Document) MakeReferencesOptional() {
	for i := range d.References {
		d.References[i].Optional, d.References[i].RefusedURL = true, false
	}
}

// ParseManifest parses a manifest that is already stored, with the lenient rules of Parse.
// contentType is the manifest's expected media type, or "" if that is unknown.
func (db *DB) ParseManifest(content []byte, contentType string) (*Document, error) {
	return db.Parse(content, contentType, false)
}

// Parse parses a manifest. If strict is true, it also rejects flaws such as duplicate JSON keys or
// a missing config. Pushes are parsed strictly. Imports are not, because their manifests may come
// from more lenient registries.
func (db *DB) Parse(content []byte, contentType string, strict bool) (*Document, error) {
	return parse(content, contentType, strict, &db.opt.Validation)
}

// ParseDocument is like DB.ParseManifest, but needs no DB, because it uses the default Validation
// instead of the configured one. It is for callers that only need the manifest's descriptors.
func ParseDocument(content []byte, contentType string) (*Document, error) {
	return parse(content, contentType, false, &Validation{})
}

// Document returns the parsed content of the manifest, or an empty document if it is invalid.
func (m *Manifest) Document() *Document {
	doc, err := ParseDocument(m.Content, m.MediaType)
	if err != nil {
		return &Document{}
	}
	return doc
}

// IsIndex reports whether the document is an index.
func (d *Document) IsIndex() bool { return d.index }

// Blobs returns the layers, the entries of the "blobs" field, and the config.
func (d *Document) Blobs() []v1.Descriptor {
	if d.Config == nil {
		return slices.Clone(d.Layers)
	}
	return append(slices.Concat(d.Layers, d.ignored), *d.Config)
}

func parse(content []byte, contentType string, strict bool, validation *Validation) (*Document, error) {
	invalid := func(format string, args ...any) (*Document, error) {
		return nil, fmt.Errorf("%w: %s", ErrManifestInvalid, fmt.Sprintf(format, args...))
	}
	var p parsed
	if err := unmarshal(content, &p); err != nil {
		if strict {
			return invalid("%v", err)
		}
		if unmarshalLeniently(content, &p) != nil {
			return invalid("%v", err)
		}
	}
	if contentType != "" {
		typ, _, err := mime.ParseMediaType(contentType)
		if err != nil {
			return invalid("content type %q: %v", contentType, err)
		}
		contentType = typ
	}
	switch {
	case p.SchemaVersion != nil && *p.SchemaVersion == 1 || len(p.FSLayers) > 0:
		return nil, ErrSchema1
	case strict && p.MediaType != mediaTypeArtifact && contentType != mediaTypeArtifact && (p.SchemaVersion == nil || *p.SchemaVersion != 2):
		return invalid("schemaVersion must be 2")
	case p.SchemaVersion == nil && p.MediaType == "" && contentType == "":
		return invalid("it has neither a schemaVersion nor a mediaType")
	case strict && p.MediaType != "" && contentType != "" && p.MediaType != contentType:
		return invalid("its mediaType is %q, the request's Content-Type %q", p.MediaType, contentType)
	}
	d := &Document{MediaType: p.MediaType, Annotations: p.Annotations}
	if d.MediaType == "" {
		d.MediaType = contentType
	}
	switch d.MediaType {
	case v1.MediaTypeImageIndex, mediaTypeDockerList:
		d.index = true
	case v1.MediaTypeImageManifest, mediaTypeDockerManifest, mediaTypeArtifact:
	case "", "application/json", "application/octet-stream":
		d.MediaType, d.index = v1.MediaTypeImageManifest, false
		if p.Manifests != nil && p.Config == nil && p.Layers == nil {
			d.MediaType, d.index = v1.MediaTypeImageIndex, true
		}
	default:
		return invalid("media type %q is not one of a manifest or an index", d.MediaType)
	}
	if strict && (d.index && (p.Config != nil || p.Layers != nil) || !d.index && p.Manifests != nil) {
		return invalid("it has fields of an index and of an image: media type %s", d.MediaType)
	}
	if strict && !d.index && d.MediaType != mediaTypeArtifact && p.Config == nil {
		return invalid("config is missing")
	}
	d.ArtifactType = p.ArtifactType
	if d.ArtifactType == "" && p.Config != nil && !d.index {
		d.ArtifactType = p.Config.MediaType
	}
	if p.Subject != nil {
		if err := checkDescriptor(p.Subject); err != nil {
			return invalid("subject: %v", err)
		}
		d.Subject = p.Subject.Digest
	}
	if len(p.Layers)+len(p.Blobs)+len(p.Manifests) > maxReferences {
		return invalid("%v", errTooManyReferences)
	}
	seen := make(map[digest.Digest]int)
	add := func(field string, x *v1.Descriptor, child bool) error {
		if err := checkDescriptor(x); err != nil {
			return fmt.Errorf("%w: %s: %w", ErrManifestInvalid, field, err)
		}
		r := Reference{Digest: x.Digest, Size: x.Size, MediaType: x.MediaType, Child: child, Optional: validation.optional(x, child)}
		r.RefusedURL = !child && !r.Optional && len(x.URLs) > 0
		if at, ok := seen[x.Digest]; ok {
			d.References[at].Optional = d.References[at].Optional && r.Optional
			return nil
		}
		seen[x.Digest] = len(d.References)
		d.References = append(d.References, r)
		return nil
	}
	d.Layers, d.Manifests = slices.Concat(p.Layers, p.Blobs), p.Manifests
	if p.Config != nil && !d.index {
		d.Config = p.Config
		d.Layers = p.Layers
		d.ignored = p.Blobs
		if err := add("config", p.Config, false); err != nil {
			return nil, err
		}
	}
	for _, list := range []struct {
		field   string
		entries []v1.Descriptor
		child   bool
	}{{"layers", p.Layers, false}, {"blobs", p.Blobs, false}, {"manifests", p.Manifests, true}} {
		for i := range list.entries {
			if err := add(fmt.Sprintf("%s[%d]", list.field, i), &list.entries[i], list.child); err != nil {
				return nil, err
			}
		}
	}
	return d, nil
}

// unmarshal parses JSON with case-sensitive field names, and rejects duplicate names. Package
// encoding/json would treat "layers" and "Layers" as the same field, and use the last one. A
// manifest with both fields could then hide its real layers from the registry.
func unmarshal(content []byte, v any) error {
	err := json.Unmarshal(content, v, strictOptions(len(content)))
	var typ *json.SemanticError
	var syntax *jsontext.SyntacticError
	switch {
	case errors.Is(err, errTooManyReferences):
		return errTooManyReferences
	case errors.As(err, &typ) && typ.JSONPointer == "":
		return errors.New("not a JSON object")
	case errors.As(err, &typ):
		kinds := map[jsontext.Kind]string{'{': "an object", '[': "an array", '"': "a string", '0': "a number", 't': "a boolean", 'f': "a boolean"}
		return fmt.Errorf("%s cannot be %s", typ.JSONPointer, cmp.Or(kinds[typ.JSONKind], "a value of this type"))
	case errors.Is(err, jsontext.ErrDuplicateName) && errors.As(err, &syntax):
		return fmt.Errorf("%s occurs twice", syntax.JSONPointer)
	case errors.As(err, &syntax):
		return fmt.Errorf("not JSON: %w at byte %d", syntax.Err, syntax.ByteOffset)
	case err != nil:
		return fmt.Errorf("not JSON: %w", err)
	}
	return nil
}

func checkDescriptor(d *v1.Descriptor) error {
	if err := ValidateDigest(d.Digest); err != nil {
		return fmt.Errorf("digest %q: %w", string(d.Digest), err)
	}
	if d.Size < 0 {
		return fmt.Errorf("size of %s is %d, which is negative", d.Digest, d.Size)
	}
	return nil
}

// IsNonDistributable reports whether a media type denotes a foreign layer.
func IsNonDistributable(mediaType string) bool {
	return mediaType == MediaTypeDockerForeign || strings.HasPrefix(mediaType, "application/vnd.oci.image.layer.nondistributable.v1.")
}

// optional reports whether a manifest is accepted even if the blob or manifest that d describes is
// missing. child is true if d is an entry of an index.
func (v *Validation) optional(d *v1.Descriptor, child bool) bool {
	switch {
	case v.Disabled:
		return true
	case !child:
		return len(d.URLs) > 0 && IsNonDistributable(d.MediaType) && v.allows(d.URLs)
	case v.Platforms == "none":
		return true
	case v.Platforms != "list" || d.Platform == nil:
		return false
	}
	return !slices.Contains(v.List, Platform{d.Platform.OS, d.Platform.Architecture})
}

// allows reports whether all URLs of a foreign layer are allowed.
func (v *Validation) allows(urls []string) bool {
	matches := func(patterns []*regexp.Regexp, url string) bool {
		return slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.MatchString(url) })
	}
	for _, url := range urls {
		if !strings.HasPrefix(url, "http://") && !strings.HasPrefix(url, "https://") ||
			len(v.AllowURLs) > 0 && !matches(v.AllowURLs, url) || matches(v.DenyURLs, url) {
			return false
		}
	}
	return true
}
