package web

import (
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

// The types of signatures, and of their layers.
const (
	typeCosign      = "application/vnd.dev.cosign.simplesigning.v1+json" // before cosign had bundles
	typeBundle      = "application/vnd.dev.sigstore.bundle"              // a version follows
	typeNotation    = "application/vnd.cncf.notary.signature"
	typeNotationJWS = "application/jose+json"
	typeNotationCWS = "application/cose"
)

// Signature says who has signed something.
type Signature struct {
	// Identity is who the certificate names; "" if it was signed with a key alone. Issuer is
	// the service where the signer was logged in, if known.
	Identity string `json:"identity,omitempty"`
	Issuer   string `json:"issuer,omitempty"`
	// Verified is the file of the key or the authority that it was verified with; "" if it
	// is not verified, for which Problem has the reason.
	Verified string `json:"verified,omitempty"`
	Problem  string `json:"problem,omitempty"`
}

// kind tells what a manifest is, and reads its signatures. A signature is what has the
// form of one, whatever it calls itself. known is false if that could not be read now.
func (h *Handler) kind(ctx context.Context, repository string, m *images.Manifest, parsed *manifest) (kind string, signatures []signature.Signature, known bool) {
	kind = kindOf(m.ArtifactType)
	if len(parsed.Layers) > 0 {
		first := &parsed.Layers[0]
		if mayBeSignature(m.ArtifactType, first) {
			signatures, known = h.signatures(ctx, repository, m.ArtifactType, parsed.Layers)
			switch {
			case !known:
				return kindSignature, nil, false
			case len(signatures) == 0:
				return kindArtifact, nil, true
			case signatures[0].Statement != "":
				return kindAttestation, signatures, true
			}
			return kindSignature, signatures, true
		}
		if inner := kindOf(first.MediaType); kind == kindImage && (inner == kindSBOM || inner == kindAttestation) {
			return inner, nil, true
		}
	}
	if kind == kindSignature {
		kind = kindArtifact
	}
	return kind, nil, true
}

// mayBeSignature reports whether an artifact has a layer with the layout of a signature.
func mayBeSignature(artifactType string, layer *v1.Descriptor) bool {
	if layer.Size > maxConfig {
		return false
	}
	switch t := layer.MediaType; {
	case t == typeCosign:
		return true
	case strings.HasPrefix(t, typeBundle):
		return strings.HasPrefix(artifactType, typeBundle)
	case t == typeNotationJWS, t == typeNotationCWS:
		return artifactType == typeNotation
	}
	return false
}

// maxSignatures bounds the signatures of an artifact. cosign used to add all of an image
// to one.
const maxSignatures = 16

// signatures reads the signatures in an artifact.
func (h *Handler) signatures(ctx context.Context, repository, artifactType string, layers []v1.Descriptor) (list []signature.Signature, known bool) {
	for i := range layers[:min(len(layers), maxSignatures)] {
		l := &layers[i]
		if !mayBeSignature(artifactType, l) {
			continue
		}
		content, err := h.readBlob(ctx, repository, l.Digest)
		if err != nil {
			if !errors.Is(err, images.ErrBlobUnknown) { // a mirror has what was pulled
				h.opt.Logger.Warn("a signature cannot be read", "repository", repository, "digest", l.Digest, "error", err)
			}
			return nil, false
		}
		var found *signature.Signature
		switch now := h.opt.Now(); {
		case l.MediaType == typeCosign:
			found = h.opt.Trust.Cosign(now, content, l.Annotations)
		case strings.HasPrefix(l.MediaType, typeBundle):
			found = h.opt.Trust.Bundle(now, content)
		default:
			found = h.opt.Trust.Notation(now, content)
		}
		// What else is signed does not sign the image.
		if found != nil && (len(list) == 0 || (found.Statement == "") == (list[0].Statement == "")) {
			list = append(list, *found)
		}
	}
	return list, true
}

// signaturesOf tells how signatures count now for one of some manifests.
func signaturesOf(signatures []signature.Signature, now time.Time, manifests ...digest.Digest) (list []Signature) {
	for _, s := range signatures {
		s = s.Check(now)
		if len(s.Images) == 0 {
			s.Verified, s.Problem = "", "it names no image"
		} else if !slices.ContainsFunc(s.Images, func(d digest.Digest) bool { return slices.Contains(manifests, d) }) {
			s.Verified, s.Problem = "", "it signs another image"
		}
		list = append(list, Signature{Identity: s.Identity, Issuer: s.Issuer, Verified: s.Verified, Problem: s.Problem})
	}
	return list
}

func isVerified(s Signature) bool { return s.Verified != "" }

// isSigned reports whether a signature is attached to a manifest, by the name of a tag
// or as one of the first referrers, and whether one is verified.
func (h *Handler) isSigned(ctx context.Context, repository string, d digest.Digest, tag string) (signed, verified bool, err error) {
	var candidates []digest.Digest
	if tag != "" {
		switch t, err := h.opt.Images.Tag(ctx, repository, tag); {
		case err == nil:
			candidates = append(candidates, t.Digest)
		case !errors.Is(err, images.ErrTagUnknown):
			return false, false, err
		}
	}
	referrers, _, err := h.opt.Images.Referrers(ctx, repository, d, "", "", 8)
	if err != nil {
		return false, false, err
	}
	for _, x := range referrers {
		if kindOf(x.ArtifactType) == kindSignature {
			candidates = append(candidates, x.Digest)
		}
	}
	for _, c := range candidates {
		a, err := h.artifact(ctx, repository, c)
		if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			return false, false, err
		}
		if a.kind == kindSignature {
			signed = true
			if slices.ContainsFunc(signaturesOf(a.signatures, h.opt.Now(), d), isVerified) {
				return true, true, nil
			}
		}
	}
	return signed, false, nil
}
