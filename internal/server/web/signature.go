package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// The artifact types of signatures, and the media types of their layers.
const (
	typeCosign         = "application/vnd.dev.cosign.simplesigning.v1+json" // the legacy format
	typeCosignReferrer = "application/vnd.dev.cosign.artifact.sig.v1+json"
	typeBundle         = "application/vnd.dev.sigstore.bundle" // followed by a version
	typeNotation       = "application/vnd.cncf.notary.signature"
	typeNotationJWS    = "application/jose+json"
	typeNotationCOSE   = "application/cose"
)

// Signature is the verdict on one signature.
type Signature struct {
	// Identity is the subject of the signing certificate, and Issuer is its OIDC issuer.
	// Both are empty for a signature with a bare key.
	Identity string `json:"identity,omitempty"`
	Issuer   string `json:"issuer,omitempty"`
	// Verified is the file of the key or CA that verified the signature. If Verified is empty,
	// Problem has the reason.
	Verified string `json:"verified,omitempty"`
	Problem  string `json:"problem,omitempty"`
}

func isVerified(s Signature) bool { return s.Verified != "" }

// location is the set of places in which an artifact is attached to its subject.
type location uint8

const (
	inReferrers    location = 1 << iota
	inSignatureTag          // sha256-HEX.sig
)

func locationOfTag(name string) location {
	if strings.HasSuffix(name, ".sig") {
		return inSignatureTag
	}
	return 0
}

// signatureFormat returns the format that the media types promise for a layer, or 0.
func signatureFormat(artifactType string, layer *v1.Descriptor) signature.Format {
	switch t := layer.MediaType; {
	case t == typeCosign:
		return signature.FormatCosign
	case strings.HasPrefix(t, typeBundle) && strings.HasPrefix(artifactType, typeBundle):
		return signature.FormatBundle
	case (t == typeNotationJWS || t == typeNotationCOSE) && artifactType == typeNotation:
		return signature.FormatNotation
	}
	return 0
}

// maxSignatures limits the signatures that are read from one artifact. cosign's legacy format
// keeps all signatures of an image in a single artifact.
const maxSignatures = 32

// readSignatures verifies the signatures in a manifest, and stores the results in the artifact. It
// returns false if the results must not be cached.
func (h *Handler) readSignatures(ctx context.Context, repository string, m *images.Manifest, parsed *manifest, a *artifact) (final bool) {
	final = true
	if len(parsed.Layers) > maxSignatures {
		a.notices.add("Only %d of the %d signatures in %s were checked.", maxSignatures, len(parsed.Layers), short(m.Digest))
	}
	for i := range parsed.Layers[:min(len(parsed.Layers), maxSignatures)] {
		layer := &parsed.Layers[i]
		format := signatureFormat(m.ArtifactType, layer)
		if format == 0 {
			continue
		}
		s, err := h.verifyLayer(ctx, repository, format, layer)
		if err != nil {
			final = final && isPermanent(err)
			s = &signature.Signature{Format: format, Problem: "it was not checked, because " + whyUnreadable(err)}
			if declared := predicateType(parsed, layer); declared != signature.PlainPredicate {
				s.Statement = declared
			}
		}
		if s == nil {
			continue
		}
		if s.Verified != "" && format != signature.FormatCosign && len(parsed.Layers) > 1 {
			s.Verified, s.Problem = "", "its manifest must have exactly one layer"
		}
		// Keep either only signatures or only attestations, whichever comes first, so that an
		// attestation is never taken for a signature.
		if len(a.signatures) == 0 || (s.Statement == "") == (a.signatures[0].Statement == "") {
			a.signatures = append(a.signatures, *s)
		}
	}
	return final
}

// verifyLayer returns nil if the content of a layer is not a signature.
func (h *Handler) verifyLayer(ctx context.Context, repository string, format signature.Format, layer *v1.Descriptor) (s *signature.Signature, err error) {
	err = h.withBlob(ctx, repository, layer.Digest, func(content []byte) error {
		switch now := h.opt.Now(); format {
		case signature.FormatCosign:
			s = h.opt.Trust.Cosign(now, content, layer.Annotations)
		case signature.FormatBundle:
			s = h.opt.Trust.Bundle(now, content)
		case signature.FormatNotation:
			s = h.opt.Trust.Notation(now, layer.MediaType, content)
		}
		return nil
	})
	if s == nil || s.Verified == "" || format != signature.FormatNotation {
		return s, err
	}
	// notation signs a whole descriptor, not only a digest.
	signed, err := h.opt.Images.Manifest(ctx, repository, s.Images[0])
	if err != nil {
		h.logStorageFailure(err, repository, s.Images[0])
		return nil, err
	}
	if signed.Size != s.Size || signed.MediaType != s.MediaType {
		s.Verified, s.Problem = "", "it has the wrong size or media type for this image"
	}
	return s, nil
}

// verdicts returns the current verdicts on the artifact's signatures for a subject.
func (a *artifact) verdicts(now time.Time, subject digest.Digest, where location) (list []Signature) {
	for _, s := range a.signatures {
		s = s.At(now)
		discoverable := where&inReferrers != 0
		if s.Format == signature.FormatCosign {
			discoverable = where&inSignatureTag != 0 || discoverable && a.isCosignReferrer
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
		list = append(list, Signature{Identity: s.Identity, Issuer: s.Issuer, Verified: s.Verified, Problem: s.Problem})
	}
	return list
}

// signaturesOn collects the distinct verdicts for one subject, with the verified ones first.
func signaturesOn(subject digest.Digest, attached []Attached) (list []Signature) {
	for _, a := range attached {
		if a.Kind == kindSignature && a.Subject == subject {
			list = append(list, a.Signatures...)
		}
	}
	slices.SortFunc(list, func(a, b Signature) int {
		return cmp.Or(cmp.Compare(min(len(b.Verified), 1), min(len(a.Verified), 1)), cmp.Compare(a.Verified, b.Verified),
			cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Issuer, b.Issuer), cmp.Compare(a.Problem, b.Problem))
	})
	return slices.Compact(list) // A reproducible build signs the same digest again.
}

// locate returns the places in which the manifest m is attached to subject.
func (h *Handler) locate(ctx context.Context, repository string, m *images.Manifest, subject digest.Digest) (where location, err error) {
	if m.Subject == subject {
		where = inReferrers
	}
	for _, name := range images.CosignTags(subject) {
		switch tag, err := h.opt.Images.Tag(ctx, repository, name); {
		case err == nil && tag.Digest == m.Digest:
			where |= locationOfTag(name)
		case err != nil && !errors.Is(err, images.ErrTagUnknown):
			return 0, err
		}
	}
	return where, nil
}

// maxBadgeSignatures bounds the signature artifacts that are read for one row of a list.
const maxBadgeSignatures = 8

// isSigned reports whether a manifest has a signature, and whether any signature is verified. The
// parameter tag is the name of the manifest's cosign signature tag, or "" if there is none.
func (h *Handler) isSigned(ctx context.Context, repository string, d digest.Digest, tag string) (signed, verified bool, err error) {
	var candidates []Attached
	if tag != "" {
		switch t, err := h.opt.Images.Tag(ctx, repository, tag); {
		case err == nil:
			candidates = append(candidates, Attached{Digest: t.Digest, location: locationOfTag(tag)})
		case !errors.Is(err, images.ErrTagUnknown):
			return false, false, err
		}
	}
	referrers, _, err := h.opt.Images.Referrers(ctx, repository, d, "", "", maxAttached)
	if err != nil {
		return false, false, err
	}
	for _, x := range referrers {
		if kindOf(x.ArtifactType) == kindSignature && len(candidates) < maxBadgeSignatures {
			candidates = append(candidates, Attached{Digest: x.Digest, location: inReferrers})
		}
	}
	for _, c := range candidates {
		a, err := h.artifact(ctx, repository, c.Digest)
		if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			return false, false, err
		}
		if a.kind == kindSignature {
			signed = true
			if slices.ContainsFunc(a.verdicts(h.opt.Now(), d, c.location), isVerified) {
				return true, true, nil
			}
		}
	}
	return signed, false, nil
}
