package signatures

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// The artifact types of signatures, and the media types of their layers.
const (
	TypeCosign         = "application/vnd.dev.cosign.simplesigning.v1+json" // cosign's legacy format
	TypeCosignReferrer = images.TypeCosignReferrer
	TypeBundle         = images.TypeBundle
	TypeNotation       = images.TypeNotation
	TypeNotationJWS    = "application/jose+json"
	TypeNotationCOSE   = "application/cose"
)

const (
	// MaxPerArtifact limits how many signatures are read from one artifact. An artifact can have
	// many, because cosign's legacy format keeps all signatures of an image together.
	MaxPerArtifact = images.MaxSignatures
	// maxBytes limits the size of a signature.
	maxBytes = 4 << 20
	// maxMemory limits the total size of the signatures that are being verified at the same time,
	// in bytes.
	maxMemory = 4 * maxBytes
)

// These errors are values of Signature.Err.
var (
	ErrTooLarge = fmt.Errorf("it is larger than %d MiB", maxBytes>>20)
	ErrBusy     = errors.New("the registry is busy; try again in a moment")
)

// Images is the part of images.Store that a Verifier uses.
type Images interface {
	Tag(ctx context.Context, repository, tag string) (images.Tag, error)
	Manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error)
	Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error)
	ReferrerSummaries(ctx context.Context, repository string, d, after digest.Digest, n int, wanted func(artifactType string) bool) ([]images.Referrer, bool, error)
}

// Verifier reads and verifies signatures. It is safe for concurrent use.
type Verifier struct {
	images Images
	now    func() time.Time
	memory *semaphore.Weighted // limits the bytes in use for verification to maxMemory

	artifacts memo.Cache[cacheKey, cachedArtifact]
	// lastVerified remembers, for each signed manifest, the referrer in which a trusted signature
	// was last found.
	lastVerified memo.Cache[cacheKey, digest.Digest]
}

// NewVerifier returns a Verifier that reads from store, and takes the current time from now.
func NewVerifier(store Images, now func() time.Time) *Verifier {
	v := &Verifier{images: store, now: now, memory: semaphore.NewWeighted(maxMemory)}
	v.artifacts.Capacity, v.lastVerified.Capacity = 30_000, 30_000
	return v
}

// Signature is the result of verifying the signature in one layer of an artifact.
type Signature struct {
	signature.Signature
	// Layer is the digest of the layer.
	Layer digest.Digest
	// Err is the reason why the signature was not checked, or nil if it was checked.
	Err error
}

// Artifact is the result of verifying the signatures in one manifest.
type Artifact struct {
	// Signatures holds the results for the manifest's layers. They are either all plain signatures
	// or all attestations (signed statements about an image), never a mix.
	Signatures []Signature
	// Skipped is the number of layers that were not read because of MaxPerArtifact.
	Skipped int

	isCosignReferrer bool // the artifact type is TypeCosignReferrer, so cosign finds it among the referrers
}

// IsFinal reports whether the result may be cached. It returns false if a temporary error may have
// kept a signature from being checked. Every error except ErrTooLarge counts as temporary.
func (a *Artifact) IsFinal() bool {
	return !slices.ContainsFunc(a.Signatures, func(s Signature) bool { return s.Err != nil && !errors.Is(s.Err, ErrTooLarge) })
}

func (a *Artifact) isVerified() bool {
	return slices.ContainsFunc(a.Signatures, func(s Signature) bool { return s.Verified != "" })
}

// Weight estimates how much memory the Artifact value occupies, in units of about a kilobyte.
func (a *Artifact) Weight() int {
	n := 1
	for _, s := range a.Signatures {
		n += 1 + len(s.Images)/8
	}
	return n
}

// Location is a bit set that says how an artifact is attached to its subject: as a referrer,
// through cosign's signature tag, or both.
type Location uint8

// The places in which cosign and notation look for signatures.
const (
	InReferrers    Location = 1 << iota
	InSignatureTag          // under cosign's tag sha256-HEX.sig
)

// LocationOfTag returns InSignatureTag for cosign's signature tag (sha256-HEX.sig). For the other
// tags that attach an artifact to an image, such as sha256-HEX.att, it returns the empty Location,
// because no tool looks for signatures under these tags.
func LocationOfTag(name string) Location {
	if strings.HasSuffix(name, ".sig") {
		return InSignatureTag
	}
	return 0
}

// FormatOf returns the signature format that the artifact type and the layer's media type indicate,
// or 0 if they do not indicate a signature.
func FormatOf(artifactType string, layer *v1.Descriptor) signature.Format {
	switch t := layer.MediaType; {
	case t == TypeCosign:
		return signature.FormatCosign
	case strings.HasPrefix(t, TypeBundle) && strings.HasPrefix(artifactType, TypeBundle):
		return signature.FormatBundle
	case (t == TypeNotationJWS || t == TypeNotationCOSE) && artifactType == TypeNotation:
		return signature.FormatNotation
	}
	return 0
}

// PredicateType returns the declared type of an attestation, or "". BuildKit and the two formats of
// cosign each have their own annotation for it.
func PredicateType(manifestAnnotations map[string]string, layer *v1.Descriptor) string {
	return cmp.Or(layer.Annotations["in-toto.io/predicate-type"], layer.Annotations["predicateType"], manifestAnnotations["dev.sigstore.bundle.predicateType"])
}

// Read verifies the signatures in the layers of the manifest m, which has the given annotations.
func (v *Verifier) Read(
	ctx context.Context, trust *signature.TrustStore, repository string, m *images.Manifest, layers []v1.Descriptor, annotations map[string]string,
) Artifact {
	a := Artifact{Skipped: max(len(layers)-MaxPerArtifact, 0), isCosignReferrer: m.ArtifactType == TypeCosignReferrer}
	// If there are too many layers, skip the first ones. They are the oldest, because cosign
	// appends new signatures at the end.
	for i := a.Skipped; i < len(layers); i++ {
		layer := &layers[i]
		format := FormatOf(m.ArtifactType, layer)
		if format == 0 {
			continue
		}
		s, err := v.verifyLayer(ctx, trust, repository, format, layer)
		if err != nil {
			s = &signature.Signature{Format: format}
			if declared := PredicateType(annotations, layer); declared != signature.PlainPredicate {
				s.Statement = db.Abridge(declared)
			}
		}
		if s == nil {
			continue
		}
		if s.Verified != "" && format != signature.FormatCosign && len(layers) > 1 {
			s.Verified, s.Problem = "", "its manifest must have exactly one layer"
		}
		// Keep the result only if it is of the same kind as the first result: a plain signature, or
		// an attestation (which has a Statement). In a mixed list, an attestation could be mistaken
		// for a signature.
		if len(a.Signatures) == 0 || (s.Statement == "") == (a.Signatures[0].Statement == "") {
			a.Signatures = append(a.Signatures, Signature{*s, layer.Digest, err})
		}
	}
	return a
}

// verifyLayer reads and verifies the signature in a layer. It returns nil if the layer's content is
// not a signature.
func (v *Verifier) verifyLayer(ctx context.Context, trust *signature.TrustStore, repository string, format signature.Format, layer *v1.Descriptor) (s *signature.Signature, err error) {
	err = v.withBlob(ctx, repository, layer.Digest, func(content []byte) {
		switch now := v.now(); format {
		case signature.FormatCosign:
			s = trust.Cosign(now, content, layer.Annotations)
		case signature.FormatBundle:
			s = trust.Bundle(now, content)
		case signature.FormatNotation:
			s = trust.Notation(now, layer.MediaType, content)
		}
	})
	if s == nil || s.Verified == "" || format != signature.FormatNotation {
		return s, err
	}
	// notation signs a whole descriptor, not only a digest, so the size and the media type must
	// match the image too.
	signed, err := v.images.Manifest(ctx, repository, s.Images[0])
	if err != nil {
		return nil, err
	}
	if signed.Size != s.Size || signed.MediaType != s.MediaType {
		s.Verified, s.Problem = "", "it has the wrong size or media type for this image"
	}
	return s, nil
}

// withBlob passes the content of a signature to the function use, which must not retain it.
func (v *Verifier) withBlob(ctx context.Context, repository string, d digest.Digest, use func(content []byte)) error {
	blob, err := v.images.Blob(ctx, repository, d)
	if err != nil {
		return err
	}
	if blob.Size > maxBytes {
		return ErrTooLarge
	}
	if v.memory.Acquire(ctx, blob.Size) != nil {
		return ErrBusy
	}
	defer v.memory.Release(blob.Size)
	content, r := make([]byte, blob.Size), blob.Reader(ctx, 0, -1)
	_, err = io.ReadFull(r, content)
	if err = errors.Join(err, r.Close()); err == nil {
		use(content)
	}
	return err
}

// Verdicts returns the artifact's signatures, each with a verdict on whether it is valid for the
// image subject at the time now. A signature stays verified only if it names that image, and if
// cosign or notation would find it. That depends on where, the way in which the artifact is
// attached to the image.
func (a *Artifact) Verdicts(now time.Time, subject digest.Digest, where Location) (list []Signature) {
	for _, s := range a.Signatures {
		s.Signature = s.At(now)
		discoverable := where&InReferrers != 0
		if s.Format == signature.FormatCosign {
			discoverable = where&InSignatureTag != 0 || discoverable && a.isCosignReferrer
		}
		switch {
		case len(s.Images) > 0 && !slices.Contains(s.Images, subject):
			s.Verified, s.Problem = "", "it signs another image"
		case s.Verified == "":
		case len(s.Images) == 0:
			s.Verified, s.Problem = "", "it names no image"
		case !discoverable:
			s.Verified, s.Problem = "", "it is not attached in the usual way, so cosign or notation would not find it"
		}
		list = append(list, s)
	}
	return list
}

// Locate reports how the manifest m is attached to subject: as a referrer, through cosign's
// signature tag, both, or neither.
func (v *Verifier) Locate(ctx context.Context, repository string, m *images.Manifest, subject digest.Digest) (where Location, err error) {
	if m.Subject == subject {
		where = InReferrers
	}
	for _, name := range images.CosignTags(subject) {
		switch tag, err := v.images.Tag(ctx, repository, name); {
		case err == nil && tag.Digest == m.Digest:
			where |= LocationOfTag(name)
		case err != nil && !errors.Is(err, images.ErrTagUnknown):
			return 0, err
		}
	}
	return where, nil
}
