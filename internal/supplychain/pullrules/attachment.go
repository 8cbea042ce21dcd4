package pullrules

import (
	"bytes"
	"context"
	"encoding/json/v2"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// An attachment is a signature, an attestation, an SBOM, or another referrer. Attachments are
// exempt from the pull rules, because clients need them to verify images for themselves. Content
// that a client can run or install must therefore never be classified as an attachment. Three forms
// of attachment are accepted:
//
//   - An artifact has a subject and the empty configuration {}. None of its media types makes a
//     client treat it as an image or a chart.
//   - A document is laid out like an image, but its layers are text. Examples are cosign's legacy
//     signatures and BuildKit's attestations. The content of each layer is checked, because some
//     runtimes unpack layers of any media type. The configuration must name no other layers,
//     because a runtime might find those in its cache.
//   - An index counts as an attachment if it lists only attachments.

// attachmentWalk holds the state for classifying one manifest with its children.
type attachmentWalk struct {
	images     *images.Store
	repository string
	reads      int
	// attachments holds the manifests that were found to be attachments, and texts holds the layers
	// that were found to be text, so that neither is checked twice.
	attachments, texts map[digest.Digest]bool
}

// isExempt reports whether a pull is served although it violates a rule. Two kinds of pull are
// exempt: the pull of an attachment, such as a signature or an SBOM, and the download of a chart
// during "helm push". The result is false if there is an error.
func (c *Checker) isExempt(ctx context.Context, p Pull) (ok bool, err error) {
	w := &attachmentWalk{images: c.images, repository: p.Repository, attachments: make(map[digest.Digest]bool), texts: make(map[digest.Digest]bool)}
	if p.MayPush && p.Tag == "" {
		ok, err = w.isChart(ctx, p.Manifest)
	}
	if !ok && err == nil && (p.Tag == "" || images.AttachedTo(p.Tag) != "") {
		ok, err = w.manifest(ctx, p.Manifest, 0)
	}
	if errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrBlobUnknown) {
		// A manifest or blob that the check needs is missing, so the pull is not exempt. The
		// missing content might be runnable, and a client could get it from another registry.
		return false, nil
	}
	return ok && err == nil, err
}

// decodeStrictly decodes JSON, and reports false if it is invalid or has unknown fields. An unknown
// field could hide content from the check. For example, this decoder is case-sensitive and would
// skip a field "Layers", but Go clients would read that field as "layers".
func decodeStrictly(content []byte, v any) bool {
	return json.Unmarshal(content, v, json.RejectUnknownMembers(true)) == nil
}

func (w *attachmentWalk) manifest(ctx context.Context, m *images.Manifest, depth int) (bool, error) {
	if db.IsIndex(m.MediaType) {
		return w.index(ctx, m, depth)
	}
	var doc v1.Manifest
	if !decodeStrictly(m.Content, &doc) || isInstallable(doc.Config) || slices.ContainsFunc(doc.Layers, isInstallable) {
		return false, nil
	}
	isEmpty := doc.Config.Digest == v1.DescriptorEmptyJSON.Digest
	// Check for the first form of attachment, the artifact. It must be an OCI manifest: in a Docker
	// manifest, podman ignores the media type of the configuration, and would treat the artifact as
	// an image.
	if m.MediaType == v1.MediaTypeImageManifest && doc.Subject != nil && isEmpty && !mayBeImageConfig(doc.Config.MediaType) {
		return true, nil
	}
	if len(doc.Layers) == 0 || slices.ContainsFunc(doc.Layers, func(layer v1.Descriptor) bool { return !isDocumentType(layer.MediaType) }) {
		return false, nil
	}
	for _, layer := range doc.Layers {
		isText, err := w.isText(ctx, layer)
		if err != nil {
			return false, err
		}
		if !isText {
			return false, nil
		}
	}
	return w.namesOnlyTextLayers(ctx, &doc)
}

func (w *attachmentWalk) index(ctx context.Context, m *images.Manifest, depth int) (bool, error) {
	if depth == maxDepth {
		return false, errTooDeep
	}
	var doc v1.Index
	if !decodeStrictly(m.Content, &doc) {
		return false, nil
	}
	for _, entry := range doc.Manifests {
		if w.attachments[entry.Digest] {
			continue
		}
		if err := w.countRead(); err != nil {
			return false, err
		}
		child, err := w.images.Manifest(ctx, w.repository, entry.Digest)
		if err != nil {
			return false, err
		}
		isAttachment, err := w.manifest(ctx, child, depth+1)
		if err != nil {
			return false, err
		}
		if !isAttachment {
			return false, nil
		}
		w.attachments[entry.Digest] = true
	}
	return true, nil
}

func (w *attachmentWalk) countRead() error {
	w.reads++
	if w.reads > maxReads {
		return undecided("it has too many parts to check whether it is an attachment")
	}
	return nil
}

const chartConfigType = "application/vnd.cncf.helm.config.v1+json"

// isChart reports whether a manifest is a Helm chart that no runtime can use as an image. The
// configuration must have Helm's media type, and must list no layers in rootfs.diff_ids. The media
// type alone is not enough, because Docker 20.10 and containerd ignore it when they unpack an
// image.
func (w *attachmentWalk) isChart(ctx context.Context, m *images.Manifest) (bool, error) {
	var doc v1.Manifest
	if m.MediaType != v1.MediaTypeImageManifest || !decodeStrictly(m.Content, &doc) || doc.Config.MediaType != chartConfigType {
		return false, nil
	}
	return w.namesOnlyTextLayers(ctx, &doc)
}

// isInstallable reports whether Helm could install a chart through the descriptor d. That is the
// case if d has a Helm media type, or points to another manifest, which Helm would follow.
func isInstallable(d v1.Descriptor) bool {
	return strings.Contains(strings.ToLower(d.MediaType), "helm") || db.IsManifestType(d.MediaType)
}

// mayBeImageConfig reports whether a runtime might accept a media type for an image's
// configuration.
func mayBeImageConfig(mediaType string) bool {
	t := strings.ToLower(mediaType)
	return !strings.HasPrefix(t, "application/vnd.") || strings.HasPrefix(t, "application/vnd.oci.image.") || strings.HasPrefix(t, "application/vnd.docker.")
}

// documentTypes are substrings of the media types of signatures, attestations, and SBOMs.
var documentTypes = []string{"cosign.simplesigning", "sigstore.bundle", "in-toto", "dsse", "spdx", "cyclonedx", "syft"}

func isDocumentType(mediaType string) bool {
	return slices.ContainsFunc(documentTypes, func(part string) bool { return strings.Contains(mediaType, part) })
}

// textPrefixes are the strings with which JSON, XML, and SPDX's tag-value format can begin. No
// compressed file begins with any of them.
var textPrefixes = []string{"{", "[", "<", "#", "SPDX"}

// isText reports whether a layer begins like a text document, and cannot be unpacked as a file
// system.
func (w *attachmentWalk) isText(ctx context.Context, layer v1.Descriptor) (bool, error) {
	if hasTableOfContents(layer) {
		return false, nil
	}
	if w.texts[layer.Digest] {
		return true, nil
	}
	head, err := w.readBlob(ctx, layer.Digest, tarHeaderSize)
	if err != nil {
		return false, err
	}
	text := string(bytes.TrimLeft(head, " \t\r\n\ufeff"))
	w.texts[layer.Digest] = !isTar(head) && slices.ContainsFunc(textPrefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
	return w.texts[layer.Digest], nil
}

// These constants limit the size in bytes, and the number of JSON values, of the configuration blob
// of a signature, an attestation, or an SBOM. Such a configuration has only a few JSON values for
// each layer.
const (
	maxConfigBytes  = 256 << 10
	maxConfigValues = 20_000
)

// namesOnlyTextLayers reports whether the manifest's configuration lists, in rootfs.diff_ids, only
// layers that isText has already accepted. An empty list passes. A diff ID can be looked up in
// w.texts directly, because a text layer is uncompressed, so its diff ID equals its blob digest.
func (w *attachmentWalk) namesOnlyTextLayers(ctx context.Context, doc *v1.Manifest) (bool, error) {
	content, err := w.readBlob(ctx, doc.Config.Digest, maxConfigBytes+1)
	if err != nil {
		return false, err
	}
	var config struct {
		RootFS v1.RootFS `json:"rootfs"`
	}
	isValid := len(content) <= maxConfigBytes && jsonlimit.Unmarshal(content, &config, maxConfigValues) == nil
	return isValid && !slices.ContainsFunc(config.RootFS.DiffIDs, func(d digest.Digest) bool { return !w.texts[d] }), nil
}

// readBlob returns the beginning of a blob, up to the given number of bytes.
func (w *attachmentWalk) readBlob(ctx context.Context, d digest.Digest, limit int64) ([]byte, error) {
	if err := w.countRead(); err != nil {
		return nil, err
	}
	blob, err := w.images.Blob(ctx, w.repository, d)
	if err != nil {
		return nil, err
	}
	content := make([]byte, min(blob.Size, limit))
	r := blob.Reader(ctx, 0, int64(len(content)))
	_, err = io.ReadFull(r, content)
	return content, errors.Join(err, r.Close())
}
